// The inputs and outputs that all parts of a master share. The core passes this value to each part.

package import Base
import FileTree
package import MasterState
package import Wire

/// The options of a master that affect supervision.
package struct SupervisorOptions: Sendable {
    /// The initial goal, repair delay and stray retention. They apply until the log has a policy.
    let goal: Redundancy
    let repairDelay: Interval
    let trashTime: Interval
    /// How long a disk that delays writes receives no new data (C21).
    package var grayPause = Limits.grayPause
    /// The interval between balance checks, and the minimum bytes that an automatic plan must move.
    /// The minimum is scaled down for small disks.
    package var balancePause = Limits.balancePause
    package var balanceBytes = Limits.balanceBytes
    /// A replica set is closed when it stores this many bytes.
    package var setSize = Limits.setStored
    /// In a cell with at most this many disks, a whole round runs in one turn.
    package var smallCellDisks = 16

    package init(goal: Redundancy, repairDelay: Interval, trashTime: Interval) {
        (self.goal, self.repairDelay, self.trashTime) = (goal, repairDelay, trashTime)
    }
}

/// Running totals of a master's work.
package struct MasterWork: Hashable, Sendable {
    /// The number of times that a set was reported, reviewed, or examined for orders or placement.
    package internal(set) var sets: UInt64 = 0
    /// The number of times that a server reported, was sent orders, or was examined in a round.
    package internal(set) var servers: UInt64 = 0
    /// The number of requests that were denied to clients with a client key.
    package var deniedRequests: UInt64 = 0
}

package struct MasterContext: Sendable {
    // The inputs, which only `MasterCore` changes. Their setters are not restricted, because the
    // compiler copies the whole context to read a property that the reader cannot set.
    package var id: MasterID
    package var metadata: MasterState
    /// The monotonic time of this turn.
    package var now = Instant.zero
    /// The timestamp of the commands that the leader proposes in this turn (M14).
    package var logTime = Timestamp.zero
    /// The cell's date at `logTime` (M23).
    @inline(__always) package var date: Timestamp { metadata.tree.calendar.date(at: logTime) }
    /// The protocol versions of connected peers. Clients of the current release have no entry.
    package var versions: [Peer: UInt16] = [:]
    package var random: SeededRandom
    var options: SupervisorOptions

    // The history of disk faults. Followers keep it too, so that it survives an election.
    var faults: FaultHistory
    var departures = Departures()
    var inference = GoalInference()

    // The outputs, which `MasterCore` collects: effects for the event loop, and log proposals.
    package var effects: [NodeEffect] = []
    package var proposals = Proposals()
    package var work = MasterWork()
    package var isHalted = false

    package init(id: MasterID, metadata: MasterState, options: SupervisorOptions, seed: UInt64) {
        (self.id, self.metadata, self.options) = (id, metadata, options)
        random = SeededRandom(seed: seed)
        faults = FaultHistory(firstPause: options.grayPause)
    }

    // MARK: Inputs

    /// Applies a chosen command to the metadata.
    package mutating func apply(_ command: Command, slot: Slot) -> Outcome {
        departures.note(command, metadata)
        return metadata.apply(command, slot: slot)
    }

    /// Stores the leader's fault history on a follower (C26).
    package mutating func adopt(_ notice: FaultNotice) { faults.adopt(notice, now: now) }

    package mutating func endLeadership() {
        (proposals, inference) = (Proposals(), GoalInference())
    }

    /// Whether the features of the current release are on.
    @inline(__always) package var isUpgraded: Bool { metadata.rules.isUpgraded }

    /// The peer must be a server or a master.
    @inline(__always) package func isConnected(_ peer: Peer) -> Bool { versions[peer] != nil }

    /// Whether a peer is connected, and runs the previous release.
    @inline(__always) package func isOutdated(_ peer: Peer) -> Bool {
        versions[peer] == Release.previous.version
    }

    @inline(__always) package func disk(_ id: DiskID) -> DiskRecord? { metadata.cluster.disk(id) }

    /// Whether the disk is paused because it is slow or its server flaps (C21).
    func isGray(_ disk: DiskID) -> Bool { faults.isPaused(disk, now: now) }

    /// Whether the cell has so few disks that every report can start a round.
    var isSmallCell: Bool { metadata.cluster.diskCount <= options.smallCellDisks }

    // MARK: Outputs

    package mutating func send(_ peer: Peer, _ frame: Frame) { effects.append(.send(peer, frame)) }

    /// Writes a line to the process log. An alarm needs the attention of an operator.
    package mutating func report(_ text: String, isAlarm: Bool = false) {
        effects.append(.report(text, isAlarm: isAlarm))
    }

    package mutating func halt(_ reason: String) {
        if !exchange(&isHalted, with: true) { effects.append(.halt(reason)) }
    }

    package mutating func submit(_ action: Command.Action, for purpose: Purpose) {
        proposals.submit(action, for: purpose)
    }

    /// Proposes an entry for `martlet events`.
    package mutating func record(_ kind: CellEvent.Kind, subject: UInt64 = 0, name: String = "") {
        submit(.record(kind, subject: subject, name: name), for: .event)
    }
}
