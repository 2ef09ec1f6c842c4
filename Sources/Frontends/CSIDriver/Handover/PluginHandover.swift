// Passes all mounts of a node from the active plugin to a new one, or none.
//
// The new plugin receives copies of all descriptors. It asks for the suspension of one mount at a
// time, and starts its own process for it. Only when it serves them all does it get the lock. After
// any failure, it suspends its processes, and the old plugin resumes the mounts.

import Base
import Logging
import Platform

struct PluginHandover {
    /// Longer than the suspension or the start of one mount.
    private static let patience = Interval.seconds(150)

    private let table: MountTable
    private let log = Logger(label: "node")
    /// The mount that has failed the last attempt. It goes first, to spare the others a pause.
    private var obstinate: String?

    init(_ table: MountTable) { self.table = table }

    /// The old plugin's part. No call may change the table meanwhile.
    func give(to successor: Peer, _ lock: Descriptor) throws {
        try successor.send(list: Array(table.held.values))
        while true {
            switch try successor.expect(within: Self.patience) {
            case .suspend(let token):
                do {
                    try table[token]?.suspend()
                    try successor.send(.done)
                } catch {
                    try successor.send(.failed("\(error)"))
                }
            case .end: return try successor.send(.lock(lock))
            default: throw Peer.unexpected
            }
        }
    }

    /// The new plugin's part. After an error, the table is empty again.
    mutating func take(from predecessor: Peer, _ directory: HandoverDirectory, until stopped: Latch)
        throws -> Descriptor
    {
        do {
            let offered = try predecessor.receiveList(within: Self.patience)
            for mount in offered { try table.adopt(mount, isWanted: false) }
            let tokens = offered.map(\.token)
            for token in tokens.filter({ $0 == obstinate }) + tokens.filter({ $0 != obstinate }) {
                if stopped.isSignalled {
                    throw DriverError(.unavailable, "this plugin is stopping")
                }
                obstinate = token
                try predecessor.send(.suspend(token: token))
                try predecessor.expectDone(within: Self.patience)
                try table[token]?.serve()
            }
            try predecessor.send(.end)
            guard case .lock(let lock) = try predecessor.expect(within: Self.patience) else {
                throw Peer.unexpected
            }
            log.info("took over \(tokens.count) mounts from the previous plugin")
            return lock
        } catch {
            // If the old plugin has died, this one may have the last copies of the descriptors.
            if let lock = try? directory.lock(.plugin) { return lock }
            while !table.suspendAll(), !stopped.wait(atMost: .seconds(1)) {}
            table.removeAll()
            throw error
        }
    }
}
