// Keeps copies of the descriptors of a node's mounts, so that they survive without a plugin.
//
// The active plugin stays connected. The holder first lists its mounts, and then follows the
// plugin's `keep` and `drop`.
//
// Invariant: a new holder that waits for the previous one is ready only with a copy of its mounts.
// A rolling update thus ends no mount, even on a node without a plugin.

package import Base
import Logging
import Platform

package final class Holder: Sendable {
    private struct State {
        var mounts: [String: HeldMount] = [:]
        /// A new plugin may connect before the previous one has disconnected.
        var plugins = 0
        var lastContact = BootClock.now()
        var isReady = false
        var aborts = 0
    }

    private let directory: HandoverDirectory
    private let patience: Interval
    private let state = Monitor(State())
    private let stopped = Latch()
    private let ended = Latch()
    private let log = Logger(label: "holder")

    /// After `patience` without a plugin, the holder aborts the mounts.
    package init(directory: String, patience: Interval) throws {
        (self.directory, self.patience) = (try HandoverDirectory(in: directory), patience)
        _ = raiseDescriptorLimit()
    }

    /// Why the holder is not ready.
    package var obstacle: String? {
        state.withLock { $0.isReady } ? nil : "waiting for the mounts of the node"
    }
    package var samples: [Sample] {
        state.withLock {
            [
                Sample(.mounts, $0.mounts.count), Sample(.aborts, $0.aborts),
                Sample(.peer, min($0.plugins, 1)),
            ]
        }
    }

    package func start() {
        NamedThread.detach("holder") { [self] in
            repeatUntil(stopped, log) {
                guard let lock = try directory.lock(.holder) else {
                    try copyPredecessor()
                    throw DriverError(.unavailable, "waiting for the previous holder to exit")
                }
                try withExtendedLifetime(lock) { try serve(directory.listen(as: .holder)) }
            }
            state.withLock { $0.mounts = [:] }
            ended.signal()
        }
    }

    /// Closes all descriptors. The mounts end unless a plugin has them too.
    package func stop() {
        stopped.signal()
        ended.wait()
    }

    /// A holder of any release lists its mounts to whoever connects.
    private func copyPredecessor() throws {
        guard let previous = try directory.connect(to: .holder) else { return }
        let mounts = try previous.receiveList(within: .seconds(10))
        state.withLock { state in
            state.mounts = Dictionary(mounts.map { ($0.token, $0) }) { $1 }
            (state.isReady, state.lastContact) = (true, BootClock.now())
        }
    }

    private func serve(_ listener: ChannelListener) throws {
        while !stopped.isSignalled {
            if let plugin = try listener.accept(within: .milliseconds(250)).map(Peer.init) {
                state.withLock { $0.plugins += 1 }
                NamedThread.detach("plugin") { [self] in follow(plugin) }
            }
            if obstacle != nil, try directory.lock(.plugin) != nil {
                state.withLock { $0.isReady = true }
            }
            abortIfAbandoned()
        }
        state.wait { $0.plugins == 0 ? () : nil }
    }

    private func follow(_ plugin: Peer) {
        do {
            try plugin.send(list: state.withLock { Array($0.mounts.values) })
            log.info("a plugin has connected")
            while !stopped.isSignalled {
                switch try plugin.receive(within: .milliseconds(250)) {
                case .keep(let mount)?: state.withLock { $0.mounts[mount.token] = mount }
                case .drop(let token)?: state.withLock { $0.mounts[token] = nil }
                case .end?:
                    state.withLock { $0.isReady = true }
                    try plugin.send(.done)
                case nil: continue
                default: throw Peer.unexpected
                }
            }
        } catch {
            let count = state.withLock { $0.mounts.count }
            log.info("the plugin has left (\(error)); holding \(count) mounts")
        }
        state.update { ($0.plugins, $0.lastContact) = ($0.plugins - 1, BootClock.now()) }
    }

    private func abortIfAbandoned() {
        let count = state.withLock { state in
            guard state.plugins == 0, BootClock.now() - state.lastContact >= patience
            else { return 0 }
            state.aborts += state.mounts.count
            return exchange(&state.mounts, with: [:]).count
        }
        guard count > 0 else { return }
        log.error("no plugin for \(patience.wholeSeconds) s: aborted \(count) mounts")
    }
}
