// Decides whether a single replica set refuses the writes of fenced sessions or of void permits.

package import Base
import MasterState
package import Wire

/// The writes that a set must refuse before the leader can proceed.
package enum WriteBan: Hashable, Sendable {
    /// The sessions up to a fence version are refused, so their locks can pass on (C16).
    case fenced(UInt64)
    /// Their end records are also committed, so their write leases can be freed (V1).
    case ended(UInt64)
    /// The permits that were voided up to this time are refused (V10).
    case permits(Timestamp)

    fileprivate func isConfirmed(fences: UInt64, lastBarrier: Timestamp) -> Bool {
        switch self {
        case .fenced(let version), .ended(let version): fences >= version
        case .permits(let time): lastBarrier >= time
        }
    }
}

extension LiveCluster {
    /// Whether the set enforces the ban. Once it does, all its later primaries do too.
    package func enforces(_ ban: WriteBan, in set: SetID, _ context: MasterContext) -> Bool {
        guard let record = context.metadata.cluster.set(set) else { return true }
        guard var state = sets.state(of: set, context),
            !record.configuration.members.contains(where: servers.disks.unheard.contains)
        else { return false }
        // The set's last review may be outdated.
        if state.held != nil, !context.metadata.restore.isHeld(set) { state.resume() }
        let condition = state.condition(under: record, servers.disks, context)
        state.set(record, condition, now: context.now)
        // A waiting set could still commit an earlier write after a snapshot.
        if case .ended = ban, state.isWaiting { return false }
        guard !condition.blocksFences else { return false }
        // A set without a live member learns the ban before it serves again.
        let primary = record.configuration.primary
        guard state.held == nil, servers.disks.isUp(primary) else { return true }
        return context.disk(primary).map { confirms(ban, in: set, by: $0.server) } ?? false
    }

    private func confirms(_ ban: WriteBan, in set: SetID, by server: ServerID) -> Bool {
        let isComplete = servers.table.read(server) { state -> Bool in
            let fences = if case .fenced = ban { state.fences } else { state.receipt.fences }
            return ban.isConfirmed(fences: fences, lastBarrier: state.receipt.lastBarrier)
        }
        if isComplete == true { return true }
        guard let partial = notices.partialReceipt(of: server) else { return false }
        return ban.isConfirmed(fences: partial.fences, lastBarrier: partial.lastBarrier)
            && !partial.excepted.contains(set)
    }

    /// Returns true if the receipt is new.
    package mutating func record(_ receipt: PartialReceipt, of server: ServerID) -> Bool {
        notices.record(receipt, of: server)
    }

    package mutating func voidAllPermits(through time: Timestamp) { notices.voidAll(through: time) }

    package mutating func voidPermits(of sessions: [SessionID], through time: Timestamp) {
        notices.void(sessions, through: time)
    }

    /// Notifies the set's primary of the void permits now, and requests its receipt.
    package mutating func requestReceipt(
        of set: SetID, for time: Timestamp, _ context: MasterContext
    ) {
        guard let primary = context.metadata.cluster.set(set)?.configuration.primary,
            let server = context.disk(primary)?.server,
            notices.requestReceipt(from: server, for: time), servers.isUp(server)
        else { return }
        orders.owe(server)
    }
}
