// Tells from the masters' own replies why they have no leader, and what restores the quorum.

import Base
package import Wire

package struct QuorumDiagnosis {
    private let views: [MastersView]
    private let asked: Int
    /// The newest membership that any master knows.
    private let membership: Membership

    /// `views` has the replies of the `asked` masters that answered.
    package init(_ views: [MastersView], asked: Int) {
        (self.views, self.asked) = (views, asked)
        membership = views.map(\.membership).max { $0.number < $1.number } ?? .none
    }

    private var voters: Int { membership == .none ? asked : membership.voters.count }
    private var needed: Int { membership == .none ? asked / 2 + 1 : membership.quorum }
    private var isNew: Bool {
        !views.isEmpty && views.allSatisfy { $0.end == .none } && membership.number <= 1
    }
    private var missedRestore: [MastersView] {
        views.filter { $0.membership.predatesRestore(of: membership.number) }
    }
    /// The voters that answer from a new, damaged or outdated disk, and therefore cannot vote.
    private var lost: [MastersView] {
        views.filter { view in
            membership[view.id]?.isVoter == true
                && [.newDisk, .damaged, .outdated].contains(standing(of: view))
        }
    }
    /// Whether the voters that answer from their own disks form a quorum.
    private var canElect: Bool {
        views.count { membership[$0.id]?.isVoter ?? (membership == .none) } - lost.count >= needed
    }

    private func standing(of view: MastersView) -> MasterStanding {
        guard let vote = view.supplement else { return .voter }
        guard vote.standing == .voter, membership[view.id]?.isVoter == true else {
            return vote.standing
        }
        return membership.hasVote(view.id, on: vote.disk) ? .voter : .newDisk
    }

    package func state(of view: MastersView) -> String {
        if missedRestore.contains(view) { return "up, but not restored from the dump" }
        return switch standing(of: view) {
        case .voter: "up"
        case .loading: "up, and loading its metadata"
        case .joining: "up, but not a voter yet"
        case .newDisk: "up, but without its disk: its directory was empty or replaced"
        case .damaged: "up, but its log is damaged"
        case .outdated: "up, but its directory is an outdated copy"
        case .removed: "up, but removed from the cell"
        }
    }

    package var summary: String {
        let count = "\(views.count) of \(asked) masters answer"
        if isNew { return count + "; a new cell starts when all of them are up" }
        if !missedRestore.isEmpty { return count + ", but only some were restored from a dump" }
        let loss =
            lost.isEmpty ? "" : "; without a valid disk: \(Self.names(lost)) (see martlet health)"
        return count + ", \(needed) are needed" + (canElect ? ": they are electing a leader" : loss)
    }

    package var remedy: String {
        let start = "start the masters that do not answer: " + HealthText.startCommand("master")
        let network = "check the firewalls, routes and MTU"
        let recover =
            "stop all masters, move their directories away, and restore them with martlet meta "
            + "recover and martlet meta load (docs/operating/RESTORE.md)"
        if isNew {
            return start + "; if the cell had data, the masters have lost their disks: " + recover
        }
        if !missedRestore.isEmpty {
            return "stop \(Self.names(missedRestore)), move the directory away, and run martlet "
                + "meta load there with the same dump as on the other masters"
        }
        if canElect {
            return "wait a few seconds, or until the metadata is loaded; if no master leads then, "
                + network + " between the masters"
        }
        if voters - lost.count < needed {
            return "mount or reinstall the disk of \(Self.names(lost)), and restart the master; if "
                + "the disks are gone, " + recover
        }
        return start + "; if they are running, " + network + "; if their disks are gone, " + recover
    }

    private static func names(_ views: [MastersView]) -> String {
        views.map { "master \($0.id)" }.joined(separator: " and ")
    }
}
