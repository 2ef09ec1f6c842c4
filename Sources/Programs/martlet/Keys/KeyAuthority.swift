// `martlet key authority`: the certificate with which browsers and Prometheus verify servers.

import ArgumentParser
import Base
import Client
import ClientSessions
import MartletAdmin
import MartletKit
import Transport
import Wire

struct KeyAuthority: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "authority", abstract: "Print the CA certificate of the cell.",
        discussion: """
            Browsers, curl and Prometheus use it to verify servers. It is valid only for the name \
            `martlet`, the current servers, and each --name. During a key rotation, two \
            certificates are printed.
            """)
    /// The command also works without a running cell, so it does not wait long for one.
    private static let timeout = Interval.seconds(5)

    @Option(help: "Also permit this domain, IP address or network (10.77.0.0/24). Repeatable.")
    var name: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        var constraints = NameConstraints()
        for name in name where !constraints.permit(name) {
            throw MartletError(
                .usage, "--name '\(name.shown)' is not a domain, an IP address or ADDRESS/BITS")
        }
        let target = try cell.target()
        let addresses = target.masters.map(\.address.network) + serverAddresses(of: target)
        constraints.permit(
            servers: Set(addresses.compactMap { NetworkName($0)?.host }).sorted())
        for key in target.keys.all { print(key.authorityCertificate(for: constraints)) }
    }

    private func serverAddresses(of target: CellTarget) -> [String] {
        let options = ClientOptions(
            label: "martlet key authority", deadline: min(cell.interval, Self.timeout))
        do throws(MartletError) {
            // A slow name server must not use up the timeout.
            try cell.address().resolveHosts(within: cell.interval)
            let admin = Admin(try CellOptions.connect(to: target, options), of: target)
            defer { admin.close() }
            let status = try admin.status()
            // A server with `--listen NAME:PORT` advertises its IP address. NAME:PORT is its
            // default name, followed by /DISK if it has several disks.
            return status.masters.map(\.address.network) + status.servers.map(\.address.network)
                + status.servers.map { server in String(server.name.prefix { $0 != "/" }) }
        } catch {
            write(
                error: "martlet: warning: the certificate covers only the named masters and "
                    + "--name, because the servers cannot be listed: \(error.message)")
            return []
        }
    }
}
