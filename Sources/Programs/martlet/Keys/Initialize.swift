// `martlet init`: the identity of a cell that spans several hosts.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit

struct Initialize: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "init", abstract: "Create the id and key of a multi-host cell.",
        discussion: """
            Prints the commands that start the servers. Copy the key file to every server and \
            keep it secret. Connections between hosts use TLS, and the servers encrypt their disks.
            """)

    @Option(help: "The hosts of 1, 3, 5 or 7 masters: HOST[:PORT],…")
    var masters: String
    @Option(help: "The key file to create.")
    var key = "cell.key"
    @Option(help: "Number of replicas per chunk.")
    var goal = 3
    @Flag(help: "Do not encrypt the disks, for example because they are on LUKS.")
    var noEncryption = false
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let hosts = try masters.split(separator: ",").map { try networkAddress(String($0)) }
        guard [1, 3, 5, 7].contains(hosts.count), Set(hosts).count == hosts.count else {
            throw MartletError(
                .usage, "--masters must name 1, 3, 5 or 7 different hosts, not '\(masters)'")
        }
        guard !LocalFile.exists(key) else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(key) already exists: replacing it would lock you out of its cell")
        }
        let cell = newCellID()
        try KeyFile.make(at: key, cell: cell, encrypts: !noEncryption)
        let peers = hosts.enumerated().map { "\($0.offset + 1)=\($0.element)" }
            .joined(separator: ",")
        if json {
            let list = hosts.enumerated().map { JSON(["id": $0 + 1, "address": $1]) }
            return print(json: [
                "cell": "\(cell)", "key": LocalFile.absolute(key), "masters": list,
                "encrypted": !noEncryption,
            ])
        }
        print("created cell \(cell). Copy \(key) to every host, readable only by its owner.\n")
        for (index, host) in hosts.enumerated() {
            print(
                "on \(host):\n  martlet master serve --dir /var/lib/martlet/master "
                    + "--id \(index + 1) --listen \(host) "
                    + "--peers \(peers) "
                    + "--key \(key.shellQuoted) --goal \(goal)")
        }
        print(
            "on each chunk server HOST, with one --disk PATH for each data disk:\n"
                + "  martlet chunkserver serve "
                + "--dir /var/lib/martlet/chunkserver --listen HOST:7421 "
                + "--masters \(peers) --key \(key.shellQuoted)")
        print(
            "on each server's host, unless systemd runs the servers:\n  martlet notify serve "
                + "--dir /var/lib/martlet/notifier --server /var/lib/martlet/chunkserver "
                + "--server /var/lib/martlet/master")
        print(
            "then:\n  martlet mount \(hosts.joined(separator: ",")) /mnt/martlet "
                + "-o key=\(key.shellQuoted)")
        print("\nThen protect the cell. `martlet status` lists these steps until they are done.")
        for precaution in Precaution.allCases { print("  " + precaution.reminder(indent: 4)) }
        guard !noEncryption else { return }
        print(
            "\nThe disks are encrypted: without \(key), their data is lost for good. Keep a copy "
                + "outside the servers, in a safe or a password manager, and verify it:\n"
                + "  martlet key check COPY --cell \(hosts.joined(separator: ","))")
    }
}
