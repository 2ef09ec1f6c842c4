// What is wrong with the copies of a cell: the masters' word against that of the chunk servers.
// The rules behind `martlet fsck`; it changes nothing.

package import Base

/// A set as the masters and the disks know it.
package struct CheckedSet: Hashable, Sendable {
    /// What a disk has of it.
    package struct Copy: Hashable, Sendable {
        package var disk: DiskID
        package var epoch: Epoch
        /// It has records.
        package var hasContent: Bool
        package var hasRot: Bool

        package init(disk: DiskID, epoch: Epoch, hasContent: Bool, hasRot: Bool) {
            self.disk = disk
            self.epoch = epoch
            self.hasContent = hasContent
            self.hasRot = hasRot
        }
    }
    package var configuration: SetConfiguration
    /// Chunks of files that are placed in it.
    package var chunks: UInt32
    package var copies: [Copy]
    /// A disk that is being filled.
    package var learner: DiskID?
    /// Copies of a disk that is no member are kept for a while.
    package var keepsTrash: Bool

    package init(
        configuration: SetConfiguration, chunks: UInt32, copies: [Copy], learner: DiskID? = nil,
        keepsTrash: Bool = false
    ) {
        self.configuration = configuration
        self.chunks = chunks
        self.copies = copies
        self.learner = learner
        self.keepsTrash = keepsTrash
    }

    /// Copies with content of disks that are no members and are not being filled.
    package var strays: [Copy] {
        copies.filter {
            !configuration.members.contains($0.disk) && $0.disk != learner && $0.hasContent
        }
    }
}

/// Something that is not as it should be.
package struct CheckFinding: Hashable, Sendable {
    /// What it is; the worst first.
    package enum Kind: String, Hashable, Sendable, CaseIterable {
        /// No server that is up has a copy: its chunks can't be read.
        case missing
        /// A disk knows a later epoch than the masters: the masters have lost state (C10).
        case newer
        /// Disks have a set that the masters don't know: kept (S6).
        case unknown
        /// A member's server is up and has no copy.
        case absent
        /// A member's records are damaged.
        case damaged
        /// A member is in an older epoch.
        case stale
        /// A member's server is down.
        case unavailable
        /// Fewer members than the goal.
        case under
        /// More members than the goal.
        case over
        /// Members share a server, a host or a rack although another is free.
        case misplaced
        /// A disk that is no member has a copy, and it is not kept as trash.
        case orphan
    }
    package var kind: Kind
    package var set: SetID
    /// The disk that it is about, if it is about one.
    package var disk: DiskID?
    /// Of `misplaced`: where it could go.
    package var better: DiskID?

    package init(_ kind: Kind, _ set: SetID, _ disk: DiskID? = nil, better: DiskID? = nil) {
        self.kind = kind
        self.set = set
        self.disk = disk
        self.better = better
    }
}

/// Checks sets against the cell at one moment.
package struct CellCheck: Sendable {
    package let goal: Redundancy
    package let domains: FailureDomains

    package init(goal: Redundancy, in view: ClusterView) {
        self.goal = goal
        domains = FailureDomains(view)
    }

    /// Everything that is wrong, by kind, set and disk.
    package static func findings(
        _ sets: [CheckedSet], goal: Redundancy, unknown: [SetID], in view: ClusterView
    ) -> [CheckFinding] {
        let check = CellCheck(goal: goal, in: view)
        let all = unknown.map { CheckFinding(.unknown, $0) } + sets.flatMap(check.findings)
        let none = DiskID(rawValue: 0)
        return CheckFinding.Kind.allCases.flatMap { kind in
            all.filter { $0.kind == kind }.sorted {
                ($0.set, $0.disk ?? none) < ($1.set, $1.disk ?? none)
            }
        }
    }

    package func findings(of set: CheckedSet) -> [CheckFinding] {
        let current = set.configuration
        let members = current.members
        var found: [CheckFinding] = []
        func add(_ kind: CheckFinding.Kind, _ disk: DiskID? = nil) {
            found.append(CheckFinding(kind, current.set, disk))
        }
        var isReadable = false
        for member in members {
            guard domains.isUp(member) else {
                add(.unavailable, member)
                continue
            }
            guard let copy = set.copies.first(where: { $0.disk == member }) else {
                add(.absent, member)
                continue
            }
            isReadable = true
            if copy.epoch < current.epoch { add(.stale, member) }
            if copy.hasRot { add(.damaged, member) }
        }
        if !isReadable { add(.missing) }
        for copy in set.copies where copy.epoch > current.epoch { add(.newer, copy.disk) }
        if !set.keepsTrash {
            // A stray replica on a server that is down cannot be deleted, and blocks nothing.
            for copy in set.strays where domains.isUp(copy.disk) { add(.orphan, copy.disk) }
        }
        let goal = current.goal(or: goal)
        if goal.isShort(members.count) { add(.under) }
        if goal.hasSurplus(members.count) { add(.over) }
        if let (disk, better) = domains.misplaced(members) {
            found.append(CheckFinding(.misplaced, current.set, disk, better: better))
        }
        return found
    }
}
