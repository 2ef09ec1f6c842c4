// Tracks the membership and the addresses of the masters (M17, M18). It also logs why this master
// has no vote, and why the cell has no leader.

import Base
import Consensus
import Supervisor
import Wire

struct MasterRoster: Sendable {
    /// The minimum time without a leader that counts as an outage, rather than as an election.
    static let outageTime = Interval.seconds(3)

    /// The membership as of the last applied entry.
    private(set) var known: KnownMasters
    /// When this process last knew of a working leader.
    private(set) var lastLed: Instant?
    /// The masters on the command line.
    private let configured: [MasterMember]
    /// The addresses that were last passed to the shell.
    private var announced = Membership.none
    private var standing = MasterStanding.voter
    /// When the cell lost its leader, and the last cause that this master logged.
    private var outage: (since: Instant, cause: String?)?
    private var nextCheck = Instant.zero
    private var hasReportedDuplicate = false
    private var options: OverriddenOptions

    init(_ configuration: MasterConfiguration) {
        (known, configured) = (KnownMasters(configuration), configuration.masters)
        options = OverriddenOptions(configuration)
    }

    /// Returns the membership with the addresses that the masters advertise. Until a master has
    /// made contact, its address on the command line overrides the one in the log.
    func located(_ log: ReplicatedLog) -> Membership {
        var located = log.paxos?.located ?? known.membership
        for master in configured where log.paxos?.hasHeard(master.id) != true {
            located.move(master.id, to: master.address)
        }
        return located
    }

    /// Adopts the membership of a checkpoint.
    mutating func replace(_ masters: KnownMasters) { known = masters }

    /// Applies a membership entry.
    mutating func follow(
        _ next: Membership, at entry: ChosenEntry, _ log: inout ReplicatedLog,
        _ context: inout MasterContext
    ) {
        known.follow(next, entry.slot, entry.hash)
        let names = next.members.map { $0.isVoter ? "\($0.id)" : "\($0.id) (joining)" }
        context.report("configuration \(next.number): masters \(names.joined(separator: ", "))")
        announceAddresses(&log, &context)
    }

    mutating func announceAddresses(_ log: inout ReplicatedLog, _ context: inout MasterContext) {
        let own = context.id
        log.paxos?.address = configured.first { $0.id == own }?.address
        announced = located(log)
        for member in (log.paxos?.namedMasters ?? []) + announced.members where member.id != own {
            context.effects.append(.address(.master(member.id), member.address))
        }
    }

    mutating func reportDuplicate(_ context: inout MasterContext) {
        guard !exchange(&hasReportedDuplicate, with: true) else { return }
        context.report(
            "another master also uses the id \(context.id); give each master its own --id",
            isAlarm: true)
    }

    /// Announces changed addresses, and logs a missing leader or a lost vote. While the cell has a
    /// leader, one check for each heartbeat interval is enough.
    mutating func observe(_ log: inout ReplicatedLog, _ context: inout MasterContext) {
        guard outage != nil || context.now >= nextCheck else { return }
        nextCheck = context.now + Limits.masterHeartbeat
        if located(log) != announced { announceAddresses(&log, &context) }
        guard let paxos = log.paxos else { return }
        if ![.newDisk, .outdated, .removed].contains(standing) { watchLeader(paxos, &context) }
        let next = paxos.standing
        guard exchange(&standing, with: next) != next else { return }
        switch next {
        case .voter, .loading, .joining, .damaged: break
        case .newDisk:
            context.report(
                "master \(context.id) has a new disk; it votes again once it has copied "
                    + "the log and the other masters have registered the disk", isAlarm: true)
        case .outdated:
            context.report(
                "this master's directory is an outdated copy, such as a restored backup, "
                    + "so the master does not vote; replace it under a new id (martlet master "
                    + "replace)", isAlarm: true)
        case .removed:
            context.report(
                "this master was removed from its cell and does not vote; stop its process",
                isAlarm: true)
        }
    }

    private mutating func watchLeader(_ paxos: PaxosNode, _ context: inout MasterContext) {
        guard paxos.leaderHint(now: context.now) == nil else {
            lastLed = context.now
            options.warn(&context)
            if outage.take()?.cause != nil { context.report("the cell has a leader now") }
            return
        }
        let (since, logged) = outage ?? (context.now, nil)
        let cause = context.now - since >= Self.outageTime ? causeOfOutage(paxos, context) : nil
        outage = (since, cause)
        if let cause, cause != logged { context.report(cause) }
    }

    private func causeOfOutage(_ paxos: PaxosNode, _ context: MasterContext) -> String {
        guard announced[context.id] != nil else {
            return "this master is not a member yet; run martlet master add "
                + "\(context.id)=HOST:PORT"
        }
        let (voters, quorum) = (announced.voters, announced.quorum)
        let peers = paxos.peers(now: context.now).filter(\.isUp)
        let heard = peers.map(\.id) + [context.id]
        let voteless = peers.filter { $0.isStranger || $0.hasRot }.map { "master \($0.id)" }
        let missing = voters.filter { !heard.contains($0.id) }
            .map { "master \($0.id) at \($0.address.network)" }.joined(separator: ", ")
        let needed =
            quorum < voters.count
            ? "no master leads: \(quorum) of \(voters.count) must be up"
            : "no master leads: all \(voters.count) must be up for the cell's first "
                + "election"
        return needed + (missing.isEmpty ? "; all are reachable" : "; unreachable: \(missing)")
            + (voteless.isEmpty
                ? ""
                : "; empty or damaged: \(voteless.joined(separator: ", ")); see martlet health")
    }
}

extension PaxosNode {
    var standing: MasterStanding {
        if isRemoved { return .removed }
        if isStranger { return .newDisk }
        if isOldCopy { return .outdated }
        if hasRot { return .damaged }
        return membership[id]?.isVoter == true ? .voter : .joining
    }
}
