// `martlet mount --foreground`: the process that serves a mount, keeps one, or checks that it could
// take one over.

import Base
import Client
import ClientSessions
import Glibc
import Logging
import MartletKit
import Mount
import Platform
import Transport
import Wire

struct MountServer {
    let target: CellTarget
    let keyPath: String
    /// The directory of the cell to mount.
    let path: String
    let options: MountOptions
    let settings: MountSettings
    /// The memory of the mount that this process takes over.
    let inherited: MountMemory?
    let logPath: String?
    /// How long a new mount waits for the cell.
    let limit: Interval

    private var links: MountLinks { settings.links }

    /// Returns the exit status.
    func run() throws -> Int32 {
        if links.roles.contains(.check), let inherited {
            try check(inherited)
            return 0
        }
        FuseSession.prepareProcess()
        startLogging(to: logPath)
        let serving = Monitor<FuseSession?>(nil)
        KeyFile.follow(keyPath, target.keys, of: target.cell) {
            serving.withLock { $0 }?.keyWasReplaced()
        }
        if let crashLimit = options.crashLimit, !links.roles.contains(.kept) {
            return MountKeeper(settings, crashLimit: crashLimit, log: Logger(label: "keeper")).run()
        }
        let logger = Logger(label: "mount")
        let session = try settings.whileStarting { try start(logger) }
        serving.withLock { $0 = session }
        if let address = options.metrics { serveMetrics(of: session, on: address, logger) }
        return session.run()
    }

    private func start(_ logger: Logger) throws -> FuseSession {
        let memory = try inherited ?? MountMemory()
        let recovery = try memory.acquire()
        // An unknown name is no error here: at boot it may resolve later.
        HostResolver.system.prefetch(target.masters.map(\.address))
        var end = Instant(nanoseconds: .max)
        var system = options.system
        if links.inherited == nil {
            end = BootClock.now() + limit
            memory.cell = target.cell
            (memory.root, memory.isReadOnly) = try findRoot(logger)
        }
        if memory.isReadOnly { _ = system.add("ro") }
        var client = ClientOptions(
            label: "\(ClientView.mountPrefix)\(hostName()):\(settings.point.path)",
            cacheBytes: options.cache, writeBufferBytes: options.buffer,
            usesJournal: !system.areSynchronous, accessRule: system.accessRules.files)
        client.writeBufferGrowth = options.bufferGrowth
        (client.recovery, client.author) = (recovery, CallingProcess.currentAuthor)
        client.callerNeedsCommit = CallingProcess.isServingNFS
        client.callingProcess = CallingProcess.currentCommand
        memory.masters = target.masters
        client.didLearnMasters = { memory.masters = $0 }
        let fileSystem = try CellOptions.connect(to: target, retryingUntil: end, client)
        let lock = options.exclusiveGroup.map(memory.mountLock)
        func session() throws -> FuseSession {
            try FuseSession(fileSystem, memory, settings, options: system, lock: lock, log: logger)
        }
        guard let lock, links.inherited == nil else { return try session() }
        do {
            try acquire(lock, fileSystem, until: end)
            return try session()
        } catch {
            // The lock would otherwise last until the session expires.
            fileSystem.close()
            throw error
        }
    }

    private func acquire(_ lock: MountLock, _ fileSystem: FileSystem, until end: Instant)
        throws(MartletError)
    {
        do throws(FileError) {
            try fileSystem.masters.require(lock, Deadline(at: end))
        } catch {
            guard let refusal = lock.refusal else {
                throw MartletError(file: error, "locking \(path) for an exclusive mount")
            }
            throw MartletError(.failed, "\(path): \(refusal)")
        }
    }

    /// Waits for the cell and finds the directory to mount. Only this client has a deadline. The
    /// mount's own client waits as long as it takes.
    private func findRoot(_ logger: Logger) throws(MartletError) -> (InodeID, isReadOnly: Bool) {
        if limit > Limits.commandDeadline {
            logger.info("waiting for the cell", metadata: ["cell": "\(settings.source)"])
        }
        let client = try CellOptions.connect(
            to: target, ClientOptions(label: "martlet mount", deadline: limit))
        defer { client.close() }
        try client.requireFiles()
        if options.system.allowsIDMaps, client.ownKey?.squashesRoot == true {
            throw MartletError(
                .usage,
                "the option idmap hides the callers' ids from the mount, so it cannot be used with "
                    + "a key that squashes root")
        }
        let root = try Self.directory(path, in: client)
        let isReadOnly = client.ownKey?.isReadOnly ?? false
        if options.exclusiveGroup != nil, isReadOnly || root.isHistorical {
            throw MartletError(
                .usage,
                "the option exclusive is for writers; omit it for a snapshot or a read-only key")
        }
        return (root, isReadOnly)
    }

    /// Fails unless the masters would let this process supersede the mount's session.
    private func check(_ memory: MountMemory) throws(MartletError) {
        guard memory.cell == target.cell else {
            throw MartletError(.failed, "\(keyPath) belongs to another cell than the mount")
        }
        let client = try CellOptions.connect(
            to: target, ClientOptions(label: "martlet mount", deadline: Limits.commandDeadline))
        defer { client.close() }
        guard client.ownKey?.id ?? 0 == memory.key else {
            throw MartletError(
                .denied,
                "\(keyPath) is not the mount's key; to change the key, unmount and mount again")
        }
    }

    /// Programs come first, so the mount continues without its metrics.
    private func serveMetrics(of session: FuseSession, on address: String, _ logger: Logger) {
        // A crashed predecessor can keep the port until this process serves.
        let end = BootClock.now() + (links.inherited == nil ? .zero : Limits.commandDeadline)
        @Sendable func listen() -> Bool {
            do throws(TransportError) {
                let door = try WebDoor(on: address) { request, reply in
                    reply(request.path == "/metrics" ? WebReply(session.measures.text) : .notFound)
                }
                logger.info("metrics", metadata: ["address": "\(door.address)"])
            } catch {
                guard BootClock.now() >= end else { return false }
                logger.error("\(error)")
            }
            return true
        }
        guard !listen() else { return }
        NamedThread.detach("metrics") {
            repeat { BootClock.sleep(Limits.retryLast) } while !listen()
        }
    }

    private static func directory(
        _ path: String, in fileSystem: FileSystem
    ) throws(MartletError) -> InodeID {
        let found: Attributes
        do throws(FileError) {
            found = try fileSystem.resolve(path, followLast: true)
        } catch {
            var failure = MartletError(file: error, path)
            if error == .notFound, let key = fileSystem.ownKey, key.root != .root {
                failure.message += ". With this key, / is \(key.path.shown)"
                let (parts, prefix) = (path.split(separator: "/"), key.path.split(separator: "/"))
                if parts.starts(with: prefix) {
                    let rest = parts.dropFirst(prefix.count).joined(separator: "/")
                    failure.message += ": mount CELL:/\(rest)"
                }
            }
            throw failure
        }
        guard found.kind == .directory else {
            throw MartletError(.failed, "\(path): not a directory in the cell")
        }
        return found.inode
    }
}
