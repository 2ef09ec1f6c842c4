// Delivers a message with the host's sendmail or curl.
//
// Invariant: no error repeats what curl has printed, because that could contain the URL.

package import Base
import Glibc
import MartletKit
import Platform

package enum Courier {
    /// The programs that the receivers need and this host lacks, such as "sendmail".
    package static func missingPrograms(for receivers: [Receiver]) -> String {
        let needed = Set(receivers.compactMap { try? ReceiverAddress($0.address) }.map(program))
        return needed.filter { path(of: $0) == nil }.sorted().joined(separator: " and ")
    }

    /// Blocks for at most half a minute. Returns the cause of a failure, or nil.
    package static func deliver(_ bulletin: Bulletin, of cell: CellID, from host: String) -> String?
    {
        let address: ReceiverAddress
        do { address = try ReceiverAddress(bulletin.receiver.address) } catch { return error.text }
        let envelope = Envelope(
            to: address, title: bulletin.title(of: cell), body: bulletin.body(of: cell, from: host),
            isCritical: bulletin.isCritical)
        let name = program(for: address)
        guard let path = path(of: name) else { return "\(name) is not installed" }
        do {
            let (input, output) = (
                try Descriptor.privateFile(Array(envelope.input.utf8)),
                try Descriptor.privateFile([])
            )
            defer { withExtendedLifetime(input) {} }
            let child = try ChildProcess.start(
                path, [name] + envelope.arguments,
                redirecting: [
                    .copy(input.number, as: STDIN_FILENO), .copy(output.number, as: STDOUT_FILENO),
                    .copy(output.number, as: STDERR_FILENO),
                ], resettingSignals: true, inNewSession: true)
            let limit = Envelope.timeout + .seconds(5)
            guard let status = ChildProcess.wait(for: child, atMost: limit) else {
                return "\(name) did not finish within \(limit.wholeSeconds) s"
            }
            var bytes = [UInt8](repeating: 0, count: 200)
            let count = max(0, pread(output.number, &bytes, bytes.count, 0))
            return failure(of: address, status, output: Array(bytes[..<count]).text.trimmed)
        } catch {
            return "cannot run \(name): \(error)"
        }
    }

    private static func failure(of address: ReceiverAddress, _ status: Int32, output: String)
        -> String?
    {
        if case .mail = address {
            let detail = output.isEmpty ? "" : ": " + output.pathBytes.name.printable
            return status == 0 ? nil : "sendmail exited with \(status)" + detail
        }
        switch status {
        case 0:
            let code = Int(output) ?? 0
            return (200..<300).contains(code) ? nil : "the server answered with HTTP status \(code)"
        case 5, 6: return "the name of the server or proxy cannot be resolved"
        case 7: return "the server cannot be reached"
        case 28: return "the server did not answer within \(Envelope.timeout.wholeSeconds) s"
        case 35: return "the TLS handshake failed"
        case 60, 77: return "this host cannot verify the server's TLS certificate"
        default: return "curl exited with \(status) (see man curl)"
        }
    }

    private static func program(for address: ReceiverAddress) -> String {
        if case .mail = address { "sendmail" } else { "curl" }
    }

    /// The PATH of an ordinary user lacks the directory of sendmail.
    private static func path(of program: String) -> String? {
        let folders = (environmentVariable("PATH") ?? "/usr/bin") + ":/usr/sbin"
        return folders.split(separator: ":").map { "\($0)/\(program)" }
            .first { $0.withPath { access($0, X_OK) } == 0 }
    }
}
