// The files of a given certificate, which is reloaded when they change.
//
// Invariant: the gateway keeps its certificate while the files are not valid, as between the
// replacement of the first and of the second.

import Logging
package import MartletKit
import Platform
import Transport

package final class CertificateFiles: Sendable {
    private static let bound = 1 << 20

    let certificate: ServerCertificate
    private let paths: [String]
    /// The content at the last attempt; nil if the files could not be read.
    private let seen: Locked<[[UInt8]]?>

    package init(chain: String, key: String) throws(MartletError) {
        paths = [chain, key]
        let content = try Self.read(paths)
        certificate = ServerCertificate()
        seen = Locked(content)
        try load(content)
    }

    private static func read(_ paths: [String]) throws(MartletError) -> [[UInt8]] {
        try paths.map { (path) throws(MartletError) in
            try LocalFile.read(path, bound: bound, as: "PEM file")
        }
    }

    private func load(_ content: [[UInt8]]) throws(MartletError) {
        do {
            try certificate.replace(chain: content[0], key: content[1])
        } catch {
            throw MartletError(
                .usage,
                "\(paths[0]) and \(paths[1]) are not a PEM certificate chain and its unencrypted "
                    + "key: \(error)")
        }
    }

    func reload() {
        let content = Result { () throws(MartletError) in try Self.read(paths) }
        let current = try? content.get()
        guard seen.withLock({ exchange(&$0, with: current) }) != current else { return }
        do throws(MartletError) {
            try load(try content.get())
            gatewayLog.notice("the certificate \(paths[0]) was reloaded")
        } catch {
            gatewayLog.error("the certificate was not reloaded: \(error)")
        }
    }
}
