// The active plugin's connection to the holder. It makes the holder's mounts equal to the table's.

import Base
import Logging
import Platform

final class HolderLink: Sendable {
    private struct State {
        var isConnected = false
        var hasTried = false
        /// The mounts that the holder has confirmed.
        var held: Set<String> = []
    }
    private static let patience = Interval.seconds(10)

    private let table: MountTable
    private let state = Monitor(State())
    private let stopped = Latch()
    private let ended = Latch()

    /// Returns when the table has the holder's mounts, or the first attempt has failed.
    init(_ directory: HandoverDirectory, _ table: MountTable) {
        self.table = table
        NamedThread.detach("holder-link") { [self] in
            let log = Logger(label: "node")
            repeatUntil(stopped, log) {
                defer { state.update { $0 = State(hasTried: true) } }
                guard let holder = try directory.connect(to: .holder) else {
                    throw DriverError(
                        .unavailable, "no holder is running; the mounts would end with this plugin")
                }
                do {
                    try follow(holder, log)
                } catch {
                    throw DriverError(.unavailable, "lost the connection to the holder: \(error)")
                }
            }
            ended.signal()
        }
        state.wait { $0.hasTried ? () : nil }
    }

    var isConnected: Bool { state.withLock { $0.isConnected } }

    /// Waits until the holder has all mounts of the table, if there is a holder.
    func flush() {
        let wanted = table.held.keys
        // A mount that is unstaged meanwhile never arrives.
        _ = state.wait(atMost: Self.patience) { [table] state in
            let missing = wanted.filter { !state.held.contains($0) }
            return state.isConnected && missing.contains(where: table.contains) ? nil : ()
        }
    }

    func stop() {
        flush()
        stopped.signal()
        ended.wait()
    }

    private func follow(_ holder: Peer, _ log: Logger) throws {
        var held = Set<String>()
        for mount in try holder.receiveList(within: Self.patience) {
            do {
                try table.adopt(mount, isWanted: true)
                held.insert(mount.token)
            } catch {
                log.error("cannot take over a mount of the holder: \(error)")
            }
        }
        log.info("connected to the holder, which has \(held.count) mounts")
        repeat {
            let wanted = table.held
            if held != Set(wanted.keys) || !isConnected {
                for token in held where wanted[token] == nil {
                    try holder.send(.drop(token: token))
                }
                try holder.send(list: wanted.values.filter { !held.contains($0.token) })
                try holder.expectDone(within: Self.patience)
                held = Set(wanted.keys)
                state.update { $0 = State(isConnected: true, hasTried: true, held: held) }
            }
        } while try holder.receive(within: .poll) == nil && !stopped.isSignalled
    }
}
