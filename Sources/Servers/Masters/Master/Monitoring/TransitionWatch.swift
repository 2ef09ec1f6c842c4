// Records one event for each outage of a master and each key rotation, also across elections.

import Base
import Consensus
import Node
import Supervisor

struct TransitionWatch: Sendable {
    /// A master counts as down after this much silence beyond the heartbeat timeout.
    private static let grace = Interval.seconds(1)

    private var silentSince: [MasterID: Instant] = [:]
    private var downMasters: Set<UInt64> = []
    private var isRotating = false

    /// Resumes from the events that earlier leaders recorded.
    init(after events: [CellEvent]) {
        for event in events {
            switch event.kind {
            case .masterDown: downMasters.insert(event.subject)
            case .masterUp: downMasters.remove(event.subject)
            case .rotationStarted: isRotating = true
            case .rotationFinished: isRotating = false
            default: break
            }
        }
    }

    private mutating func observe(_ master: MasterID, isUp: Bool, now: Instant) -> CellEvent.Kind? {
        let subject = UInt64(master.rawValue)
        let since = silentSince[master] ?? now
        silentSince[master] = isUp ? nil : since
        if isUp { return downMasters.remove(subject) == nil ? nil : .masterUp }
        return now - since >= Self.grace && downMasters.insert(subject).inserted ? .masterDown : nil
    }

    mutating func record(
        _ local: LocalMaster, leadingSince: Instant, _ context: inout MasterContext
    ) {
        guard let peers = local.log.paxos?.peers(now: context.now)
        else { return }
        for master in local.masters.voters {
            let isUp = master.id == context.id || peers.contains { $0.id == master.id && $0.isUp }
            guard let kind = observe(master.id, isUp: isUp, now: context.now) else { continue }
            context.record(kind, subject: UInt64(master.id.rawValue), name: master.address.network)
        }
        let seen = local.resources.surroundings
        let hasTwoKeys = seen.keys.count > 1 || !seen.rotatingPeers.isEmpty
        // Delay the end of a rotation: servers with two keys may not have reached a new leader yet.
        guard hasTwoKeys != isRotating,
            hasTwoKeys || context.now - leadingSince >= MasterRoster.outageTime
        else { return }
        isRotating = hasTwoKeys
        context.record(hasTwoKeys ? .rotationStarted : .rotationFinished)
    }
}
