// The cell's own key: `martlet key rotate`.
//
//   the key file has     command            it has then     unless a server
//   old                  rotate             new, old        is of a release that knows one key only
//   new, old             rotate --finish    new             does not take the new one
//
// Invariant: files of two steps that follow each other have a key in common.

import ArgumentParser
import Base
import ClientSessions
import Glibc
import MartletAdmin
import MartletKit
import Platform
import Transport
import Wire

/// Connects to every server with the target's keys. Returns a line for each failure.
private func connectionFailures(
    _ target: CellTarget, _ admin: Admin
) throws(MartletError) -> [String] {
    let status = try admin.status()
    let servers =
        status.masters.map { (name: "master \($0.id)", address: $0.address) }
        + status.servers.map { (name: $0.name, address: $0.address) }
    let dialer = Dialer(clientOf: target.cell, target.keys)
    defer { dialer.shutDown() }
    return inParallel(servers, threads: min(servers.count, 32)) { server -> String? in
        do throws(TransportError) {
            try dialer.connect(to: server.address).close()
            return nil
        } catch .refused(.wrongKey, _) {
            return "  \(server.name): does not have the new key"
        } catch {
            return "  \(server.name): does not answer (\(error))"
        }
    }.compactMap(\.self)
}

struct KeyRotate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "rotate", abstract: "Replace the cell key without downtime.",
        discussion: """
            The first step adds a new key to the key file; --finish removes the old key. After \
            each step, copy the file to every host that has it. Servers and mounts reload it \
            within a second. Between the steps, give each client key a new file with `martlet key \
            renew`. Rotation also replaces the CA and the certificates, and enables TLS in a cell \
            that has none.
            """)
    /// Servers that share the file have read it within this.
    private static let patience = Interval.seconds(3)

    @Flag(help: "Remove the old key, provided that every server has the new one.")
    var finish = false
    @Flag(help: "With --finish: proceed even if servers are down or lack the new key.")
    var force = false
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if force, !finish { throw ValidationError("--force requires --finish") }
    }

    mutating func run() throws {
        var target = try cell.target()
        let (path, keys) = (try cell.address().keyPath, target.keys.all)
        guard finish == (keys.count > 1) else {
            throw MartletError(
                .refusedAsUnsafe,
                finish
                    ? "no rotation is in progress in \(path): start one with `martlet key "
                        + "rotate`"
                    : "a rotation is already in progress: copy \(path) to every host, "
                        + "then run `martlet key rotate --finish`")
        }
        let admin = try cell.admin("key rotate", needs: .cell)
        defer { admin.close() }
        try admin.requireStorageKey(in: path)
        let storage = target.keys.storage
        var steps = try cell.folder() == nil ? ["copy \(path) to every host that has it"] : []
        if finish {
            target.keys = KeyRing(keys[0])
            if !force { try requireKey(of: target, in: path, admin) }
            let stranded = try mounts(without: keys[0], admin)
            try KeyFile([keys[0]], storage: storage, of: target.cell).write(to: path)
            steps.append("store a backup of the file in a safe place")
            steps.append("remove the old CA certificate from browsers and Prometheus")
            if !stranded.isEmpty {
                let text =
                    "martlet: warning: once the servers drop the old key, these mounts wait until "
                    + "they get their new key file:"
                write(error: ([text] + stranded).joined(separator: "\n"))
            }
        } else {
            steps += try admin.listedKeys().filter { !$0.isToken }.map {
                "martlet key renew \($0.name), and copy that file to its clients"
            }
            try KeyFile([.fresh()] + keys, storage: storage, of: target.cell).write(to: path)
            steps.append("martlet key rotate --finish")
        }
        print(
            "\(path) now has "
                + "\(finish ? "only the new key" : "both the new and the old key"). Next:")
        for step in steps { print("  \(step)") }
    }

    /// A line for each mount that has not reported the key.
    private func mounts(
        without key: CellKey, _ admin: Admin
    ) throws(MartletError) -> [String] {
        let (end, fingerprint) = (BootClock.now() + Self.patience, key.fingerprint)
        while true {
            let mounts = try admin.clientDetails().filter {
                $0.label.hasPrefix(ClientView.mountPrefix)
                    && !$0.keyFingerprints.contains(fingerprint)
            }
            guard mounts.isEmpty || BootClock.now() >= end else {
                usleep(500_000)
                continue
            }
            return mounts.map { mount in
                let file = mount.key.isEmpty ? "the cell key" : "client key \(mount.key.shown)"
                let state =
                    mount.keyFingerprints.isEmpty
                    ? "has not reported its keys" : "has only the old key"
                return "  \(mount.label.shown) at \(mount.address) (\(file)): \(state)"
            }
        }
    }

    private func requireKey(
        of target: CellTarget, in path: String, _ admin: Admin
    ) throws(MartletError) {
        let end = BootClock.now() + Self.patience
        while true {
            let failures = try connectionFailures(target, admin)
            if failures.isEmpty { return }
            guard BootClock.now() < end else {
                let text =
                    "these servers would be locked out. Copy \(path) to them (no restart is "
                    + "needed), or use --force:"
                throw MartletError(.refusedAsUnsafe, ([text] + failures).joined(separator: "\n"))
            }
            usleep(500_000)
        }
    }
}
