// The event history that the masters keep.

package import Base
import ClientAdmin
package import MartletKit
import Wire

package struct EventReport: Report {
    private let events: [CellEvent]

    /// The events of the last `seconds`, or all of them.
    package init(_ admin: Admin, seconds: UInt32?) throws(MartletError) {
        let now = try admin.facts().time
        let first = seconds.map {
            Timestamp(nanoseconds: now.nanoseconds - Int64($0) * 1_000_000_000)
        }
        let all = try admin.request("events") { () throws(FileError) in
            try admin.fileSystem.admin.events(after: 0, admin.cancellation)
        }
        self.init(all.filter { $0.time >= first ?? .zero })
    }

    package init(_ events: [CellEvent]) { self.events = events }

    package func text(_ show: NameStyle) -> String {
        guard !events.isEmpty else { return "no events" }
        return events.map { "\(Amounts.local($0.time))  \($0.text(show))" }.joined(separator: "\n")
    }

    package var json: JSON { JSON(["schema": 1, "events": events.map(\.json)]) }
}

extension CellEvent {
    fileprivate func text(_ show: NameStyle) -> String {
        guard remark.isEmpty else {
            return withoutRemark.text(show) + ": " + String(name: remark.pathBytes).printable
        }
        let (sets, groups) = (counted(count, "set"), counted(count, "group"))
        return switch kind {
        case .copiesLeft: "\(sets) dropped \(name), which was down or too slow"
        case .copiesMade: "\(sets) gained a replica on \(name)"
        case .replicasRemoved: "\(sets) dropped a surplus replica on \(name)"
        case .shardsRebuilding: "\(groups) began to rebuild the shards of \(name) elsewhere"
        case .shardsRebuilt: "\(groups) finished rebuilding the shards of \(name)"
        default: sentence(show) + (count == 1 ? "" : " (\(count) times)")
        }
    }
    private func sentence(_ show: NameStyle) -> String {
        let duration = Amounts.duration(subject)
        return switch kind {
        case .leader: "master \(subject) became the leader"
        case .masterDown: "master \(subject) at \(name) is down"
        case .masterUp: "master \(subject) at \(name) is up again"
        case .noQuorum: "no quorum from \(outageStart) to \(Amounts.local(time)) (\(duration))"
        case .quorumRestored:
            "no quorum from \(outageStart) (last log entry) or later to \(Amounts.local(time))"
        case .clockJump:
            "the clock of \(name) is \(duration) ahead; expiry times were postponed by as much"
        case .dateCorrected:
            "the cell's date was set \(name) by \(duration), to the masters' clocks"
        case .newServer: "\(name) joined the cell"
        case .serverStarted: "\(name) started"
        case .copyAbandoned: "a copy to \(name) made no progress and was abandoned"
        case .clientLost:
            "the session of client \(subject) (\(show(name))) was ended by the masters"
        case .clientRestarted: "client \(subject) (\(show(name))) was restarted"
        case .clientCrashed: "client \(subject) (\(show(name))) crashed and was replaced"
        case .clientLostWrites: "client \(subject) (\(show(name))) has lost writes; see its log"
        case .clientEvicted: "client \(subject) was evicted"
        case .drained: "the drain of \(name) started"
        case .undrained: "the drain of \(name) was cancelled"
        case .removed: "\(name) was removed"
        case .diskForgotten: "disk \(subject) of \(name) was forgotten"
        case .diskFailed: "the disk of \(name) has failed or is missing"
        case .receiverAdded: "receiver \(subject) (\(name)) was added"
        case .receiverRemoved: "receiver \(subject) (\(name)) was removed"
        case .mediumSet:
            "the medium of \(name) was set to "
                + Medium.text(Medium(rawValue: UInt8(clamping: subject)))
        case .resting: "\(name) is in maintenance"
        case .restEnded: "the maintenance of \(name) ended"
        case .masterMaintenance: "master \(subject) is in maintenance"
        case .masterMaintenanceEnded: "the maintenance of master \(subject) ended"
        case .planStarted: "rebalance plan \(subject) started"
        case .planFinished: "rebalance plan \(subject) finished"
        case .planPaused: "rebalance plan \(subject) was paused"
        case .planResumed: "rebalance plan \(subject) was resumed"
        case .planCancelled: "rebalance plan \(subject) was cancelled"
        case .lossAccepted: "an operator accepted the data loss in set \(subject)"
        case .muted: "health code \(name) was muted for \(duration)"
        case .unmuted: "health code \(name) was unmuted"
        case .setting where name == "balance":
            subject == 0 ? "balance was turned off" : "balance was set to \(subject) %"
        case .setting where name == "repair-delay": "repair-delay was set to \(duration)"
        case .setting: "\(name) was set to \(subject)"
        case .trashEmptied: "the deletion of stray replicas was requested"
        case .format: "all servers support log format \(subject)"
        case .adoption: "martlet meta adopt was run to bring the restored sets online"
        case .keyMade, .keyRenewed, .keyExpired, .keyRevoked, .keyUsed, .joined, .joinedFrom,
            .rotationStarted, .rotationFinished, .keyCopyChecked:
            keySentence
        case .volumeCreated: "volume \(show(name)) was created"
        case .volumeChanged: "the settings of volume \(show(name)) were changed"
        case .volumeRemoved: "volume \(show(name)) was removed"
        case .volumePromoted: "volume \(show(name)) was promoted and is writable"
        case .deletedPurgedEarly:
            "deleted files of volume \(show(name)) were purged early to free space or memory"
        case .snapshotCreated: "\(snapshot(show)) was taken"
        case .snapshotRemoved: "\(snapshot(show)) was removed"
        case .snapshotLocked: "\(snapshot(show)) was locked"
        case .snapshotUnlocked: "the lock of \(snapshot(show)) was lifted"
        case .snapshotMissed: "the scheduled \(snapshot(show)) could not be taken"
        case .copiesLeft, .copiesMade, .replicasRemoved, .shardsRebuilding, .shardsRebuilt:
            preconditionFailure("counts sets")
        }
    }
    private var keySentence: String {
        switch kind {
        case .keyMade: "key \(name) was created"
        case .keyRenewed:
            "key \(name) was renewed "
                + (subject == 0 ? "without expiry" : "for \(Amounts.duration(subject))")
        case .keyExpired: "key \(name) expired"
        case .keyRevoked: "key \(name) was revoked or expired, which ended its sessions"
        case .joined: "a host joined with \(name)"
        case .joinedFrom: "\(name.prefix { $0 != " " }) was used from\(name.drop { $0 != " " })"
        case .rotationStarted: "key rotation started: servers accept the old and the new cell key"
        case .rotationFinished: "key rotation finished: every running server accepts one cell key"
        case .keyCopyChecked: "a copy of the key file was verified"
        case .keyUsed:
            "key \(name.prefix { $0 != " " }) was first used from\(name.drop { $0 != " " })"
        default: preconditionFailure("not an event of keys")
        }
    }
    private func snapshot(_ show: NameStyle) -> String {
        "snapshot \(show(String(name.prefix { $0 != "/" }))) of volume "
            + show(String(name.drop { $0 != "/" }))
    }
    private var outageStart: String {
        Amounts.local(time + .seconds(-Int64(UInt32(clamping: subject))))
    }
    fileprivate var json: JSON {
        JSON([
            "number": number, "time": Amounts.time(time), "kind": "\(kind)",
            "subject": "\(subject)", "name": withoutRemark.name, "count": count,
            "text": text { $0 }, "remark": remark.isEmpty ? nil : remark,
        ])
    }
}
