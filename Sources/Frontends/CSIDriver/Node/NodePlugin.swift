// The life of a node's plugin. At most one plugin of a node is active: it has the lock, serves the
// mounts and answers calls.
//
// A new plugin takes over from the active one, or else from the holder. A replaced plugin does not
// exit, because Kubernetes would restart it. It waits, and steps in if its successor disappears.

import Base
import Glibc
import Logging
import MartletKit
import Platform
import VolumeTools

package final class NodePlugin: Sendable {
    private struct State {
        /// Nil while calls are refused.
        var service: NodeService?
        var holder: HolderLink?
        var reason = "the plugin is starting"
        var calls = 0
        /// Until then, the plugin is ready although a handover interrupts its service.
        var readyUntil = Instant.zero
    }
    private static let drainLimit = Interval.seconds(60)
    private static let resumeLimit = Interval.seconds(60)
    /// Within the usual grace period of the pod.
    private static let stopLimit = Interval.seconds(50)
    private static let longestPause = Interval.seconds(120)

    private let directory: HandoverDirectory
    private let table: MountTable
    private let state = Monitor(State())
    private let stopped = Latch()
    private let ended = Latch()
    private let log = Logger(label: "node")

    /// `program` is the path of `martlet`.
    package init(_ access: CellAccess, program: String, directory: String) throws {
        guard Glibc.access(program, X_OK) == 0 else {
            throw MartletError(errno: errno, "the mount program \(program)")
        }
        self.directory = try HandoverDirectory(in: directory)
        // A name without a slash would be searched in PATH.
        let path = program.contains("/") ? program : "./" + program
        table = MountTable(MountProgram(path: path, access: access))
        _ = raiseDescriptorLimit()
    }

    /// Why the plugin is not ready. It is ready if it is active and serves every mount. It also
    /// stays ready during a handover: a DaemonSet deletes an unready old pod at once, and that pod
    /// must be there to resume the mounts if the handover fails.
    package var obstacle: String? {
        let current = state.withLock { $0 }
        if BootClock.now() < current.readyUntil { return nil }
        return current.service == nil ? current.reason : table.problems.first
    }
    package var samples: [Sample] {
        table.samples + [Sample(.peer, state.withLock { $0.holder }?.isConnected == true ? 1 : 0)]
    }

    /// Runs a call, or throws UNAVAILABLE unless the plugin is active.
    package func serve<Value>(_ call: (NodeService) throws -> Value) throws -> Value {
        let service = try state.withLock { state in
            guard let service = state.service else { throw DriverError(.unavailable, state.reason) }
            state.calls += 1
            return service
        }
        defer { state.update { $0.calls -= 1 } }
        return try call(service)
    }

    /// `activate` opens the sockets of an active plugin, and `deactivate` closes them.
    package func start(
        activate: @escaping @Sendable () throws -> Void = {},
        deactivate: @escaping @Sendable () -> Void = {}
    ) {
        NamedThread.detach("tend") { [self] in
            while !ended.wait(atMost: .poll) { table.tend() }
        }
        NamedThread.detach("plugin") { [self] in
            var isNew = true
            repeatUntil(stopped, log) {
                guard let lock = try acquire(byAsking: isNew) else { return }
                isNew = false
                beActive(lock, activate, deactivate)
            }
            _ = table.awaitExit(within: Self.stopLimit)
            ended.signal()
        }
    }

    /// Suspends all mounts, and never unmounts one.
    package func stop() {
        stopped.signal()
        guard !ended.wait(atMost: Self.stopLimit) else { return }
        log.error("some mounts are not suspended; their unsynced changes may be lost")
    }

    /// Nil if another plugin stays active.
    private func acquire(byAsking asks: Bool) throws -> Descriptor? {
        var handover = PluginHandover(table)
        var pause = Interval.seconds(1)
        while !stopped.isSignalled {
            if let lock = try directory.lock(.plugin) { return lock }
            guard asks else { return nil }
            do {
                // A wrong address or key must not cost the mounts a pause.
                _ = try table.program.access.use { try $0.resolve(table.program.access.root) }
                guard let active = try directory.connect(to: .plugin) else { return nil }
                return try handover.take(from: active, directory, until: stopped)
            } catch {
                let reason = "the previous plugin keeps the mounts: \(error)"
                state.withLock { $0.reason = reason }
                log.error("\(reason)")
            }
            // The lock is checked meanwhile, because the mounts wait once that plugin has stopped.
            let end = BootClock.now() + pause
            while BootClock.now() < end, !stopped.wait(atMost: .poll) {
                if let lock = try directory.lock(.plugin) { return lock }
            }
            pause = min(pause * 2, Self.longestPause)
        }
        return nil
    }

    /// Returns when a successor has the mounts, or when they are suspended after `stop`.
    private func beActive(
        _ lock: Descriptor, _ activate: () throws -> Void, _ deactivate: () -> Void
    ) {
        table.resumeAll()
        let holder = HolderLink(directory, table)
        let service = NodeService(table, holder)
        state.withLock { $0.holder = holder }
        let isReplaced = Latch()
        // A socket that cannot be served must not end the mounts.
        repeatUntil(stopped, log, orUntil: isReplaced) {
            refuseCalls("the plugin cannot serve its sockets")
            let listener = try directory.listen(as: .plugin)
            try activate()
            log.info("active, with \(table.held.count) mounts")
            if try answerCalls(service, listener, lock) { isReplaced.signal() }
        }
        if isReplaced.isSignalled {
            refuseCalls("a newer plugin has taken over")
            log.info("a newer plugin has taken over the mounts")
        } else {
            refuseCalls("the plugin is stopping")
            // The mounts come first: a call may wait for a cell that is down.
            _ = drainCalls(within: .seconds(5))
        }
        state.withLock { $0.readyUntil = .zero }
        holder.stop()
        deactivate()
        let end = BootClock.now() + Self.stopLimit
        while !table.suspendAll(), BootClock.now() < end { BootClock.sleep(.poll) }
        table.removeAll()
        state.withLock { $0.holder = nil }
        withExtendedLifetime(lock) {}
    }

    /// Returns true after a handover, and false after `stop`.
    private func answerCalls(
        _ service: NodeService, _ listener: ChannelListener, _ lock: Descriptor
    )
        throws -> Bool
    {
        while !stopped.isSignalled {
            state.withLock { $0.service = service }
            if table.problems.isEmpty { state.withLock { $0.readyUntil = .zero } }
            guard let successor = try listener.accept(within: .poll).map(Peer.init) else {
                continue
            }
            let wasReady = obstacle == nil
            if wasReady { state.withLock { $0.readyUntil = Instant(nanoseconds: .max) } }
            refuseCalls("a newer plugin is taking over")
            do {
                guard drainCalls(within: Self.drainLimit) else {
                    throw DriverError(.unavailable, "calls are still running")
                }
                try PluginHandover(table).give(to: successor, lock)
                return true
            } catch {
                log.error("the handover to a newer plugin has failed; resuming: \(error)")
                table.resumeAll()
                if wasReady {
                    state.withLock { $0.readyUntil = BootClock.now() + Self.resumeLimit }
                }
            }
        }
        return false
    }

    private func refuseCalls(_ reason: String) {
        state.withLock { ($0.service, $0.reason) = (nil, reason) }
    }
    private func drainCalls(within limit: Interval) -> Bool {
        state.wait(atMost: limit) { $0.calls == 0 ? () : nil } != nil
    }
}
