// The access log: one JSON object per line. A thread writes it, so a slow disk delays no request.
//
// Invariant: no line has the query of a request, because that may contain a signature.

import Base
import Glibc
import Logging
import MartletKit
import Platform
import S3Protocol
import Wire

final class AccessLog: Sendable {
    /// What the connection knows about a request.
    struct Entry: Sendable {
        /// Zero if no response was sent.
        var status = 0
        /// Whether its head had a valid signature.
        var isSigned = false
        var error: S3Error.Code?
        var (received, sent) = (0 as UInt64, 0 as UInt64)
    }
    private let writer: LineWriter<JSON>

    /// `-` is standard output. A file that is renamed or removed is created again.
    init(path: String) throws(MartletError) {
        let first = path == "-" ? STDOUT_FILENO : try Self.open(path)
        let output = Monitor((file: first, isFailing: false))
        writer = LineWriter("access-log", backlog: 16_384, pause: .milliseconds(20)) { lines, _ in
            output.withLock { output in
                do throws(MartletError) {
                    if path != "-" { try Self.reopen(&output.file, ifMovedFrom: path) }
                    try Self.write(lines.flatMap { ($0.encoded() + "\n").utf8 }, to: output.file)
                    output.isFailing = false
                    return 0
                } catch {
                    if !exchange(&output.isFailing, with: true) { gatewayLog.error("\(error)") }
                    return lines.count
                }
            }
        }
    }

    private static func open(_ path: String) throws(MartletError) -> Int32 {
        let file = path.withPath {
            Glibc.open($0, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o640)
        }
        guard file >= 0 else { throw MartletError(errno: errno, "the access log \(path)") }
        return file
    }

    private static func reopen(_ file: inout Int32, ifMovedFrom path: String) throws(MartletError) {
        var current = stat()
        if fstat(file, &current) == 0, LocalFile.status(path)?.st_ino == current.st_ino { return }
        close(exchange(&file, with: try open(path)))
    }

    private static func write(_ bytes: [UInt8], to file: Int32) throws(MartletError) {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Glibc.write(file, $0.baseAddress, $0.count) }
            guard count >= 0 || errno == EINTR else {
                throw MartletError(errno: errno, "cannot write the access log")
            }
            rest.removeFirst(max(0, count))
        }
    }

    /// The lines that could not be written, or did not fit into the backlog.
    var dropped: UInt64 { writer.dropped }

    func add(_ entry: Entry, of exchange: Exchange, from remote: String, took time: Interval) {
        func text(_ value: String?) -> JSON { value.map(JSON.string) ?? .null }
        func name(_ bytes: [UInt8]?) -> JSON {
            text(bytes.flatMap { $0.isEmpty ? nil : String(utf8: $0.prefix(S3Limits.key)) })
        }
        let address = exchange.address
        let line = JSON.object([
            ("time", .string(WallClock.now().rfc3339)), ("request_id", .string(exchange.id)),
            ("remote", .string(remote)),
            ("access_key", text(exchange.keyID.map(CellKey.s3AccessKey))),
            ("method", text(exchange.request?.method)),
            ("operation", text(exchange.operation?.rawValue)), ("bucket", name(address?.bucket)),
            ("key", name(address?.key)), ("status", .integer(Int64(entry.status))),
            ("error", text(entry.error?.rawValue)), ("received_bytes", .unsigned(entry.received)),
            ("sent_bytes", .unsigned(entry.sent)), ("seconds", .double(time.seconds)),
        ])
        writer.add(line)
    }

    func drain() { writer.drain() }
}
