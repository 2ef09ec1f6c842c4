// The S3 gateway of a cell folder, with its root directory and its first key.

import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Platform

struct LocalGateway {
    static let root = "/s3"
    /// The name of both the daemon and the key.
    static let name = "s3"

    let folder: CellFolder
    let port: Int

    var endpoint: String { "http://127.0.0.1:\(port)" }
    private var daemon: Daemon { Daemon(folder: folder, name: Self.name) }
    private var busyPort: String {
        let cause = port < 1_024 ? "in use or privileged" : "in use"
        return "127.0.0.1:\(port) is \(cause): choose another with --s3 PORT"
    }

    /// Refuses a port that `start` could not use. It changes nothing.
    func checkPort() throws(MartletError) {
        guard (1...65_535).contains(port) else {
            throw MartletError(.usage, "--s3 must be a port from 1 to 65535, not \(port)")
        }
        let cell = folder.isCell ? try folder.description() : nil
        if isRunning(waitingUntil: BootClock.now() + .seconds(10)) {
            guard cell?.s3Port != port else { return }
            throw MartletError(
                .failed,
                "the cell's S3 gateway is running on another port: run `martlet down "
                    + "\(folder.path)` first")
        }
        guard cell?.serverPorts.contains(port) != true, FreePorts.isFree(port, isReused: true)
        else { throw MartletError(.failed, busyPort) }
    }

    private func isRunning(waitingUntil end: Instant) -> Bool {
        ProcessIdentity(recordedIn: folder.folder(of: Self.name))?.waitIfKilled(until: end)
        return daemon.process != nil
    }

    /// Creates the root and the key unless they exist. Both belong to the user of this process, who
    /// can therefore change the same files through a mount.
    func provision() throws(MartletError) -> S3Credentials {
        let target = try folder.target()
        let admin = Admin(
            try CellOptions.connect(to: target, ClientOptions(label: "martlet up")), of: target)
        let cell = Cell(admin.fileSystem, as: .administrator)
        defer { cell.disconnect() }
        try cell.makeDirectory(Self.root, withParents: true)
        let root = try attempt(Self.root) { () throws(FileError) in
            try admin.fileSystem.resolve(Self.root, followLast: true)
        }
        if let (key, isExpired) = try admin.findKey(named: Self.name) {
            guard !isExpired, key.owner != nil, key.root == root.inode else {
                throw MartletError(
                    .refusedAsUnsafe,
                    "the cell has a key named \(Self.name) that gives no S3 access to "
                        + "\(Self.root): remove it with `martlet key revoke \(Self.name)`, and "
                        + "repeat this command")
            }
            return S3Credentials(of: key, in: target.file(ofKey: key.id))
        }
        let owner = ClientKey.Owner(user: geteuid(), group: getegid())
        let key = ClientKey(
            id: .random(in: 1 ... .max), name: Self.name, root: root.inode, path: Self.root,
            squashesRoot: !owner.hasRootID, owner: owner)
        try admin.perform(.allow(key), Self.name)
        return S3Credentials(of: key, in: target.file(ofKey: key.id))
    }

    /// Starts the gateway unless it is running, and waits until it listens.
    func start(until end: Instant) throws(MartletError) {
        let end = max(end, BootClock.now() + .seconds(10))
        if isRunning(waitingUntil: end) { return }
        guard FreePorts.isFree(port, isReused: true) else { throw MartletError(.failed, busyPort) }
        let process = try daemon.start([
            "s3", "serve", "--cell", folder.path, "--key", folder.keyPath, "--root", Self.root,
            "--listen", "127.0.0.1:\(port)",
        ])
        let started = Started(daemon: daemon, process: process)
        do throws(MartletError) {
            while !FreePorts.isListening(port) {
                try started.check("the S3 gateway does not listen on port \(port)", until: end)
                usleep(5_000)
            }
        } catch {
            _ = daemon.stop(patience: .seconds(5))
            throw error
        }
    }
}

extension CellDescription {
    /// The ports of the masters and of all disks.
    fileprivate var serverPorts: [Int] {
        masters.compactMap(\.port)
            + chunkServers.compactMap(\.port).flatMap { $0..<$0 + disks }
    }
}
