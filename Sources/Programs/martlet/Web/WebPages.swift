// The web pages of a master: static files that are part of the program, and the API below /api.
//
// Invariants:
//  1. The API runs only a `WebQuery`, and never on the event loop.
//  2. Without the read-only token, only the static files and the metrics are served.
//  3. At most `bound` queries are queued or running; each has a deadline.

import Base
import MartletAdmin
import MartletKit
import Platform
import Synchronization
import Transport
import Wire

final class WebPages: Sendable {
    private static let bound = 16
    private static let threads = 3
    /// The largest reply, in bytes.
    private static let size = 16 << 20
    private static let scripts: [Substring: [UInt8]] = [
        "/accounts.js": PackageResources.accounts_js, "/api.js": PackageResources.api_js,
        "/cell.js": PackageResources.cell_js, "/elements.js": PackageResources.elements_js,
        "/files.js": PackageResources.files_js, "/page.js": PackageResources.page_js,
        "/paths.js": PackageResources.paths_js, "/treemap.js": PackageResources.treemap_js,
    ]

    private struct Job: Sendable {
        var query: WebQuery
        var subject: String
        /// The number of the key whose token the request has.
        var key: UInt64
        var reply: @Sendable (WebReply) -> Void
    }
    private let keys: KeyRing
    private let open = Atomic<Int>(0)
    private let queue = JobQueue<Job>()
    private let health: WebHealthMetrics

    init(masters: [String], cell: CellID, keys: KeyRing) {
        let backend = WebBackend(masters: masters, cell: cell, keys: keys)
        self.keys = keys
        health = WebHealthMetrics { backend.health().metrics }
        // The threads last as long as the process.
        for _ in 0..<Self.threads {
            NamedThread.detach("web") { [queue] in
                while let job = queue.take() { job.reply(Self.run(job, backend)) }
            }
        }
    }

    /// Runs on the event loop, so it must not block.
    func answer(_ request: WebRequest, _ reply: @escaping @Sendable (WebReply) -> Void) {
        switch request.path {
        case "/": reply(Self.page("text/html", PackageResources.index_html))
        case "/metrics": health.answer(reply)
        case "/page.css": reply(Self.page("text/css", PackageResources.page_css))
        case let path where path.hasPrefix("/api/"): ask(path.dropFirst(5), request, reply)
        case let path:
            reply(Self.scripts[path].map { Self.page("text/javascript", $0) } ?? .notFound)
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
        guard let key = request.tokenHolder(in: keys) else {
            return reply(
                WebReply(
                    status: 401, "missing or invalid token: open a URL that `martlet web` prints"))
        }
        guard let query = WebQuery(rawValue: String(name)) else { return reply(.notFound) }
        var subject = ""
        if query.takesSubject {
            let encoded = ArraySlice(request.target.dropFirst(request.path.count + 1).utf8)
            let text = encoded.percentDecoded().flatMap { String(validating: $0, as: UTF8.self) }
            guard let text, !text.isEmpty, !text.hasPrefix("-"), !text.contains("\0")
            else {
                return reply(WebReply(status: 400, "the request needs a valid path or server name"))
            }
            subject = text
        }
        guard open.add(1, ordering: .relaxed).oldValue < Self.bound else {
            open.subtract(1, ordering: .relaxed)
            return reply(
                WebReply(status: 503, "this master has too many pending queries; retry later"))
        }
        queue.add(
            Job(query: query, subject: subject, key: key) { answer in
                self.open.subtract(1, ordering: .relaxed)
                reply(answer)
            })
    }

    private static func run(_ job: Job, _ backend: WebBackend) -> WebReply {
        do throws(MartletError) {
            let body = Array(try backend.run(job.query, subject: job.subject, key: job.key).utf8)
            if body.count <= size { return WebReply(type: "application/json", body: body) }
        } catch {
            if error.status != .interrupted {
                let text = "martlet: \(error.message)".printable + "\n"
                let status = error.status == .denied ? 403 : error.status == .usage ? 400 : 502
                return WebReply(status: status, text)
            }
        }
        return WebReply(status: 504, "the query exceeded the time or size limit")
    }
}
