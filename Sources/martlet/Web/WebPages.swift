// The pages of a master: files that are part of the program, and below /api what commands print
// with --json. Each is a process of this same program, so that a page that hangs or fails costs a
// master nothing, and shows what the command would.
//
// Invariants:
//  1. Only what `questions` names is ever run, and each of it only reads.
//  2. Nobody without the key to look gets anything but the empty pages and the metrics.
//  3. At most `bound` questions are open; each has a deadline.

import Base
import Glibc
import MartletKit
import Synchronization
import Transport
import Wire

final class WebPages: Sendable {
    private static let bound = 16
    private static let threads = 3
    private static let deadline: Int64 = 10
    /// The most that an answer may have.
    private static let size = 16 << 20

    /// Commands by name; true: with what is behind the question mark, a path or a server.
    private static let questions: [String: (words: [String], takesSubject: Bool)] = [
        "health": (["health", "--json"], false), "status": (["status", "--json"], false),
        "top": (["top", "--json", "--count", "1", "--interval", "0.5"], false),
        "rebalance": (["rebalance", "status", "--json"], false),
        "clients": (["client", "list", "--json"], false),
        "events": (["events", "--json", "--since", "7d"], false),
        "list": (["ls", "--json", "--limit", "2001"], true), "info": (["info", "--json"], true),
        "explain": (["explain", "--json"], true),
    ]

    private struct Question: Sendable {
        var words: [String]
        var reply: @Sendable (WebReply) -> Void
    }
    private let cell: [String]
    private let keys: KeyRing
    private let open = Atomic<Int>(0)
    private let queue = JobQueue<Question>()
    private let health: WebHealthMetrics

    /// Of a cell with these masters; its key is in a file, where its questions find it.
    init(masters: [String], keyPath: String, keys: KeyRing) {
        cell = [
            "--cell", masters.joined(separator: ","), "--key", keyPath, "--deadline",
            "\(Self.deadline)",
        ]
        self.keys = keys
        health = WebHealthMetrics { [cell] in Self.answer(["health", "--no-paths"] + cell).body }
        // For as long as the process lives.
        _ = ThreadGroup(count: Self.threads) { [queue] in
            while let question = queue.take() { question.reply(Self.answer(question.words)) }
        }
    }

    /// On the event loop.
    func answer(_ request: WebRequest, _ reply: @escaping @Sendable (WebReply) -> Void) {
        switch request.path {
        case "/": reply(Self.page("text/html", PackageResources.index_html))
        case "/metrics": health.answer(reply)
        case "/page.css": reply(Self.page("text/css", PackageResources.page_css))
        case "/page.js": reply(Self.page("text/javascript", PackageResources.page_js))
        case let path where path.hasPrefix("/api/"): ask(path.dropFirst(5), request, reply)
        default: reply(.notFound)
        }
    }

    private static func page(_ type: String, _ bytes: [UInt8]) -> WebReply {
        WebReply(
            type: type + "; charset=utf-8", body: bytes,
            headers: [
                (
                    "content-security-policy",
                    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
                        + "img-src data:; base-uri 'none'; form-action 'none'; "
                        + "frame-ancestors 'none'"
                )
            ])
    }

    private func ask(
        _ name: Substring, _ request: WebRequest, _ reply: @escaping @Sendable (WebReply) -> Void
    ) {
        guard isAllowed(request.authorization) else {
            return reply(WebReply(status: 401, "open the address that `martlet web` prints"))
        }
        guard let question = Self.questions[String(name)] else { return reply(.notFound) }
        var words = question.words + cell
        if question.takesSubject {
            let subject = request.target.dropFirst(request.path.count + 1).decoded
            // No name of a server begins so, and paths begin with a slash: it is never an option.
            guard let subject, !subject.isEmpty, !subject.hasPrefix("-"), !subject.contains("\0")
            else { return reply(WebReply(status: 400, "a path or a name is missing")) }
            words.append(subject)
        }
        guard open.add(1, ordering: .relaxed).oldValue < Self.bound else {
            open.subtract(1, ordering: .relaxed)
            return reply(WebReply(status: 503, "too many look at this master just now"))
        }
        queue.add(
            Question(words: words) { answer in
                self.open.subtract(1, ordering: .relaxed)
                reply(answer)
            })
    }

    /// As long for a wrong key as for the right one.
    private func isAllowed(_ authorization: String) -> Bool {
        let given = Array(authorization.utf8)
        return keys.all.contains { key in
            let wanted = Array("Bearer \(key.pageKey)".utf8)
            return given.count == wanted.count
                && zip(given, wanted).reduce(0) { $0 | $1.0 ^ $1.1 } == 0
        }
    }

    /// Runs a command to its end.
    private static func answer(_ words: [String]) -> WebReply {
        do throws(MartletError) {
            let (output, errors) = (try Pipe(), try Pipe())
            let pid = try spawn(words) { actions in
                posix_spawn_file_actions_adddup2(&actions, output.end, 1)
                posix_spawn_file_actions_adddup2(&actions, errors.end, 2)
            }
            output.closeEnd()
            errors.closeEnd()
            let isWhole = output.read(atMost: size, until: Clock.now + .seconds(deadline + 5))
            if !isWhole { kill(pid, SIGKILL) }
            // A few lines, which the pipe holds until then.
            _ = errors.read(atMost: 64 << 10, until: Clock.now + .seconds(1))
            var status: Int32 = 0
            while waitpid(pid, &status, 0) < 0, errno == EINTR {}
            guard isWhole else {
                return WebReply(status: 504, "this took too long, or is too much")
            }
            // Health ends with other codes than 0, and says what it found.
            guard !output.bytes.isEmpty else {
                return WebReply(status: 502, String(decoding: errors.bytes, as: UTF8.self))
            }
            return WebReply(type: "application/json", body: output.bytes)
        } catch {
            return WebReply(status: 500, error.message)
        }
    }
}

/// What a child writes.
private final class Pipe {
    private var ends: [Int32] = [-1, -1]
    private(set) var bytes: [UInt8] = []
    /// The one that the child gets.
    var end: Int32 { ends[1] }

    init() throws(MartletError) {
        guard pipe(&ends) == 0 else { throw MartletError(errno: errno, "a pipe") }
        for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
    }
    deinit {
        closeEnd()
        close(ends[0])
    }
    func closeEnd() {
        if ends[1] >= 0 { close(ends[1]) }
        ends[1] = -1
    }
    /// False: it has not ended, or there is more.
    func read(atMost bound: Int, until end: Instant) -> Bool {
        var piece = [UInt8](repeating: 0, count: 64 << 10)
        while Clock.now < end, bytes.count <= bound {
            guard isReady(ends[0], for: POLLIN) else { continue }
            let count = Glibc.read(ends[0], &piece, piece.count)
            if count <= 0 { return true }
            bytes += piece[..<count]
        }
        return false
    }
}

extension Substring {
    /// Without the escapes of addresses; nil: there is half a one, or no text.
    fileprivate var decoded: String? {
        var bytes: [UInt8] = []
        var rest = Array(utf8)[...]
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "%") else {
                bytes.append(byte)
                continue
            }
            let digits = String(decoding: rest.prefix(2), as: UTF8.self)
            guard digits.utf8.count == 2, let value = UInt8(digits, radix: 16) else { return nil }
            bytes.append(value)
            rest = rest.dropFirst(2)
        }
        return String(validating: bytes, as: UTF8.self)
    }
}
