// The life cycle of a mount process, from mounting or taking over to its end.
//
//   serving ──(unmounted from outside)──────────────► readers end ─► flush, done
//      ├──(SIGTERM, SIGINT)─► unmount ─► not busy ──► readers end ─► flush, done
//      │                         └────► busy ► lazily ─► grace over ─► flush, done
//      ├──(lock lost, or key replaced)─► abort the connection ────────► done
//      ├──(restart)─► check the new program ─► `Handover` ─► execve
//      └──(its supervisor asks, ends or sends SIGTERM)─► `Handover` ─► exit
//
// Invariants:
//  1. The main thread makes these transitions. An `execve` in another thread would make the main
//     thread look dead to the keeper and the guard.
//  2. After the grace period the process exits, even if the mount is in use. The kernel then fails
//     the remaining requests.

import Base
import CFuse
package import Client
package import ClientSessions
import Glibc
package import Logging
import Platform
import Transport
package import Wire

/// The settings of a mount process.
package struct MountSettings: Sendable {
    package var point: MountPoint
    /// The source name that `df` and mountinfo show.
    package var source: String
    package var links: MountLinks
    /// Whether the process leaves its caller's session once it has mounted.
    package var detaches: Bool
    /// The arguments of a successor, in which some options are replaced.
    package var arguments: @Sendable (_ options: String) -> [String]
    /// Called on SIGHUP and SIGUSR1.
    package var reopenLog: @Sendable () -> Void
    /// The current keys as a key file. The file itself may be gone when a successor starts.
    package var keyText: @Sendable () -> String = { "" }
    package var lossRecord: LossRecord?

    package init(
        point: MountPoint, source: String, links: MountLinks, detaches: Bool,
        arguments: @escaping @Sendable (String) -> [String],
        reopenLog: @escaping @Sendable () -> Void
    ) {
        (self.point, self.source, self.links, self.detaches) = (point, source, links, detaches)
        (self.arguments, self.reopenLog) = (arguments, reopenLog)
    }

    /// Runs the steps before the process serves. SIGTERM, SIGINT and the end of the parent end the
    /// process meanwhile.
    package func whileStarting<Value>(_ body: () throws -> Value) rethrows -> Value {
        let started = Latch()
        defer { started.signal() }
        if let parent = links.parent, links.requester == nil {
            NamedThread.detach("parent") {
                while !started.wait(atMost: .poll) {
                    if parent.socket.isClosedByPeer { endProcess(1) }
                }
            }
        }
        return try MountSignals.whileTerminable(body)
    }

    /// Tells whoever waits for this process why it cannot serve.
    package func reportFailure(_ cause: String) {
        for channel in [links.parent, links.requester] { channel?.report(.failed(cause)) }
    }
}

/// A mount and the threads that serve it.
package final class FuseSession: Sendable {
    private enum Event {
        case signal(Int32)
        case request(MountMessage, from: DescriptorChannel)
        case parentEnded
        /// The cell will never serve this mount again.
        case barred(cause: String)
        /// The readers have ended, or the grace period has.
        case ended
    }
    /// How long a busy mount keeps serving after SIGTERM.
    private static let grace = Interval.seconds(10)

    private let settings: MountSettings
    private let fileSystem: FileSystem
    private let memory: MountMemory
    private let log: Logger
    private let connection: FuseConnection
    /// Owned by the connection as its user data.
    private let operations: FuseOperations
    private let readers: ReaderPool
    private let meter: CallMeter
    /// The slots with requests of a predecessor that this process serves again.
    private let repeated: [Int]
    private let events = Monitor<[Event]>([])
    private var links: MountLinks { settings.links }

    /// The metrics for Prometheus.
    package var measures: Measures {
        let backlog = fileSystem.backlog
        return Measures(
            meter.measures + [
                Measure(.unsent, UInt64(backlog.unsent)), Measure(.lost, UInt64(backlog.lost)),
                Measure(.restarts, memory[.restarts], MeasureLabel("cause", "request")),
                Measure(.restarts, memory[.crashes], MeasureLabel("cause", "crash")),
            ] + Measure.ofProcess)
    }

    /// Blocks the signals that a mount waits for, marks the process as an I/O flusher, and tunes
    /// the allocator. Must be called before any thread starts.
    package static func prepareProcess() {
        _ = martlet_set_io_flusher()
        Memory.keepFreed()
        Memory.limitArenas()
        BlockMount.pinNamespace()
        MountSignals.block()
    }

    /// Refuses a libfuse that lacks functions which a mount calls.
    package static func checkLibrary() throws(MountError) {
        guard martlet_header_version() >= FUSE_USE_VERSION else {
            throw .fuse("this program was built with a libfuse before 3.14, so it cannot mount")
        }
        guard fuse_version() < FUSE_USE_VERSION else { return }
        throw .fuse(
            "this host has libfuse \(String(cString: fuse_pkgversion())); mounts need libfuse 3.14 "
                + "or later. Servers and commands such as `martlet put` work without it")
    }

    /// Mounts the directory that `memory` names, or takes over the inherited mount. A takeover
    /// waits for the cell without a limit.
    package init(
        _ fileSystem: FileSystem, _ memory: MountMemory, _ settings: MountSettings,
        options: SystemOptions, lock: MountLock?, log: Logger
    ) throws(MountError) {
        (self.fileSystem, self.memory, self.settings, self.log) = (
            fileSystem, memory, settings, log
        )
        meter = CallMeter(log)
        operations = FuseOperations(
            fileSystem: fileSystem, cell: memory.cell, root: memory.root, options: options)
        if let inherited = settings.links.inherited {
            connection = try FuseConnection(inheriting: inherited.fuse, operations, memory)
            operations.pages.begin(
                connection, SizeRefresh(point: settings.point, device: memory.device))
            repeated = try operations.takeOver(
                memory, lock: lock, device: connection.device, log: log)
        } else {
            if SizeExtension.probe() == false {
                log.warning(
                    """
                    this kernel does not let the mount extend a cached file; programs must call \
                    `fstat` before they map or splice a file that another client has extended
                    """)
            }
            connection = try FuseConnection(mounting: settings, operations, memory, log: log)
            memory.device = settings.point.entry?.device
            operations.pages.begin(
                connection, SizeRefresh(point: settings.point, device: memory.device))
            repeated = []
        }
        let holdsSyncs = memory.device.flatMap(DeviceNumber.init)?.isBlockDevice ?? false
        fileSystem.writesBack = options.writesBack ?? holdsSyncs
        readers = ReaderPool(connection, memory, meter) { [events] in
            events.update { $0.append(.ended) }
        }
    }

    /// Serves requests until an unmount or a signal, and then flushes all dirty data. Returns the
    /// exit status. A suspension or a restart ends the process without a return.
    package func run() -> Int32 {
        start()
        var isEnding = false
        while true {
            switch events.wait(for: { $0.isEmpty ? nil : $0.removeFirst() }) {
            case .ended: return finish()
            case .barred(let cause):
                log.error("the mount ends: \(cause)")
                // After an unmount, programs would write to the directory below the mount.
                if let device = memory.device { MountGuard.abort(device: device) }
                return finish()
            case .signal where links.roles.contains(.supervised),
                .parentEnded where links.roles.contains(.supervised):
                suspendAndRetry()
            case .signal(let number):
                if !exchange(&isEnding, with: true) { unmount(after: number) }
            case .parentEnded:
                log.warning("the keeper has ended; the mount will not survive a crash")
                standAlone()
            case .request(_, let channel) where isEnding:
                channel.report(.failed("the mount is ending"))
            case .request(let message, let channel):
                let cause = answer(message, from: channel)
                log.warning("the mount process continues: \(cause)")
                channel.report(.failed(cause))
            }
        }
    }

    /// Call this while the key file has another key. A mount cannot change its key, so it makes way
    /// for a new mount once the masters refuse the old one.
    package func keyWasReplaced() {
        guard fileSystem.masters.isKeyRefused else { return }
        post(.barred(cause: "its key is invalid, and its key file has another one; mount again"))
    }

    private func post(_ event: Event) { events.update { $0.append(event) } }

    private func start() {
        let point = settings.point
        if settings.detaches { setsid() }
        if !links.roles.contains(.supervised) { startGuard() }
        operations.startInvalidations()
        readers.start(inherited: repeated)
        if links.inherited == nil {
            NamedThread.detach("read-ahead") { point.raiseReadAhead(toKiB: 1_024) }
        }
        NamedThread.detach("signals") { self.watchSignals() }
        readers.recordProgress()
        NamedThread.detach("progress") { self.watchProgress() }
        NamedThread.detach("malloc-trim") {
            while true {
                BootClock.sleep(Limits.sessionRenewal)
                Memory.giveBack()
            }
        }
        if let device = memory.device {
            NamedThread.detach("restart-socket") { [self] in
                let error = MountSocket.restart.serve(device) { post(.request($1, from: $0)) }
                log.error("the mount cannot be restarted: \(error)")
            }
        }
        if let parent = links.parent { report(to: parent) } else { standAlone() }
        let mode = fileSystem.writesBack ? "writeback" : "nowriteback"
        log.info(
            links.inherited == nil ? "mounted" : "taken over",
            metadata: ["path": "\(point.path)", "writes": "\(mode)"])
        links.requester?.report(.restarted)
        links.requester?.shutDown()
    }

    /// Does what a keeper would do for `martlet umount`.
    private func standAlone() {
        guard let device = memory.device else { return }
        NamedThread.detach("umount-socket") { MountProcess.serve(device) }
    }

    /// The guard of the first process survives restarts and crashes.
    private func startGuard() {
        guard !memory.hasGuard else { return }
        let parent = getppid()
        let isKept = links.parent?.socket.isClosedByPeer == false
        do throws(SystemCallError) {
            try MountGuard.start(
                for: memory, owner: isKept ? parent : getpid(), settings.lossRecord)
        } catch {
            log.warning("the mount's guard has not started: \(error)")
        }
    }

    private var descriptors: MountDescriptors {
        MountDescriptors(fuse: connection.descriptor, log: memory.descriptor)
    }

    private func report(to parent: DescriptorChannel) {
        do throws(SystemCallError) {
            let service = MountService(
                descriptors: descriptors, program: try .ownProgram(),
                arguments: settings.arguments(""), device: memory.device)
            try parent.send(.serving(service))
        } catch {
            log.error("cannot pass the mount's descriptors to the parent process: \(error)")
        }
        NamedThread.detach("parent") { [self] in
            do throws(SystemCallError) {
                while true {
                    guard let message = try parent.receiveMessage(within: nil) else { continue }
                    post(.request(message, from: parent))
                }
            } catch {
                // `kill -9` of the keeper ends an unmount that waits for the cell.
                guard descriptors.isConnected else { endProcess(1) }
                post(.parentEnded)
            }
        }
    }

    private func watchProgress() {
        while true {
            if let refusal = fileSystem.masters.lockRefusal {
                return post(.barred(cause: refusal.description))
            }
            BootClock.sleep(.seconds(1))
            readers.recordProgress()
        }
    }

    private func watchSignals() {
        while true {
            let number = MountSignals.next()
            if MountSignals.reopensLog(number) {
                settings.reopenLog()
            } else {
                post(.signal(number))
            }
        }
    }

    // MARK: Ending

    private func unmount(after signal: Int32) {
        log.info("ending", metadata: ["signal": "\(signal)"])
        unmount(.wholly) { [self] code in
            guard code == EBUSY else { return }
            log.info("busy: unmounting lazily")
            unmount(.lazily) { _ in }
        }
        NamedThread.detach("grace") { [self] in
            BootClock.sleep(Self.grace)
            log.warning("still in use: ending all the same")
            post(.ended)
        }
    }

    /// A mount that has left its mount point may have been replaced by another one.
    private func unmount(
        _ way: MountPoint.Unmounting, completion: @escaping @Sendable (Int32) -> Void
    ) {
        guard settings.point.entry?.device == memory.device else { return }
        do throws(ThreadError) {
            try settings.point.unmountInBackground(way, completion: completion)
        } catch {
            log.error("cannot unmount: \(error)")
        }
    }

    private func finish() -> Int32 {
        fileSystem.close()
        let loss = fileSystem.lossSummary
        if let loss {
            MountProcess.announce(loss)
            settings.lossRecord?.add(loss, on: settings.point.path)
        }
        links.parent?.report(.unmounted(loss: loss))
        log.info("unmounted", metadata: ["path": "\(settings.point.path)"])
        return loss != nil && links.roles.contains(.supervised) ? 1 : 0
    }

    // MARK: Handing over

    private var handover: Handover {
        Handover(cache: operations.cache, readers: readers, pages: operations.pages)
    }

    /// Returns only after a failure, with its cause.
    private func answer(_ request: MountMessage, from channel: DescriptorChannel) -> String {
        switch request {
        case .suspend(let end) where links.roles.contains(.supervised): suspend(until: end)
        case .restart(let end, let options, let program):
            restart(program, options: options, for: channel, until: end)
        default: "the request does not apply to this mount"
        }
    }

    private func suspend(until end: Instant) -> String {
        handover.perform(until: end) {
            log.info("suspended", metadata: ["path": "\(settings.point.path)"])
            links.parent?.report(.suspended)
            endProcess(0)
        }
    }

    /// No one waits for the result, so the process keeps serving and trying.
    private func suspendAndRetry() {
        let cause = suspend(until: BootClock.now() + Self.grace)
        log.warning("cannot suspend yet: \(cause)")
        BootClock.sleep(Limits.retryLast)
        post(.signal(SIGTERM))
    }

    private func restart(
        _ program: Descriptor, options: String, for requester: DescriptorChannel,
        until end: Instant
    ) -> String {
        requester.report(.restarting)
        memory[.key] = fileSystem.ownKey?.id ?? 0
        let arguments = settings.arguments(options)
        var next = links
        (next.inherited, next.requester, next.keys) = (descriptors, requester, nil)
        // A key file that the request names must be usable itself.
        if SystemOptions.split(options)?.contains(where: { $0.hasPrefix("key=") }) != true {
            do throws(SystemCallError) {
                next.keys = try .privateFile(Array(settings.keyText().utf8))
            } catch {
                return "\(error)"
            }
        }
        if let cause = Self.check(program, arguments, next, until: end) {
            return "the new program cannot take over: \(cause)"
        }
        return handover.perform(until: end) {
            log.info("restarting", metadata: ["path": "\(settings.point.path)"])
            return "\(next.execute(program.path, arguments))"
        }
    }

    /// Runs the new program as a check of its libraries, its options, the log format and the cell.
    private static func check(
        _ program: Descriptor, _ arguments: [String], _ successor: MountLinks,
        until end: Instant
    ) -> String? {
        var links = MountLinks()
        (links.inherited, links.keys, links.roles) = (successor.inherited, successor.keys, [.check])
        do throws(MountProcessError) {
            let child = try SupervisedMount(program.path, arguments, links)
            guard let status = child.waitForExit(within: end - BootClock.now()) else {
                child.signal(SIGKILL)
                return "it did not reach the cell before the deadline (see `martlet health`)"
            }
            return status == 0 ? nil : child.state.failure ?? "it \(child.state.ending)"
        } catch {
            return error.description
        }
    }
}
