// Where new data goes. Two random choices and the better one of them: almost as even as always
// taking the best, without everybody taking the same one between two reports.
//
// Invariants:
//  1. Nothing is placed on a disk with an obstacle: down, failed, gray, or over 95 % full.
//  2. No disk is twice in a set. Two members share a server (disks of one process) only where the
//     cell has no other server, or where there would be fewer than min(goal, 2) members without
//     it; they share a host or a rack only where no usable disk of another one is left.
//  3. A disk that is much slower than most gets something only where the others can't take it.
//  4. The primary of a new set has a link to every member. Two backups without a link are chosen
//     only where no equally separated disk is left (C22).
//  5. A disk with `Copysets.usual` copysets gets another one only if none of them can be used
//     without breaking one of the rules above, or as a second repair target (decision 0045).
//  6. A set's medium counts less than separate hosts, and more than separate racks (E18).
//  7. A new chunk goes to a set without safe room only if no other has twice its room (C40).

package import Base

/// The rules of placement; it has no state.
package enum PlacementPolicy {
    /// A disk that is this many points fuller than the cell is no preferred repair target.
    private static let crowdedMargin = 10
    /// The most draws to replace a set with a disk that is filling early.
    private static let redraws = 32

    /// Members of a new set, `goal` of them (1 to `Limits.members`) or as many as there are
    /// places for, and its primary; nil if that is fewer than `minimum`. `first` is a disk that
    /// must be a member.
    package static func chooseMembers(
        goal: Redundancy, including first: DiskID? = nil, in view: ClusterView,
        random: inout SeededRandom, isAllowed: (DiskID) -> Bool = { _ in true },
        copysets: Copysets.Lookup = { _ in [] }
    ) -> MemberChoice? {
        precondition((1...Limits.members).contains(goal.members), "goal out of range")
        var picks: [MemberReason.Pick] = []
        while goal.isShort(picks.count) {
            let members = picks.map(\.disk)
            let required = members.isEmpty ? first.map { view.positions(of: [$0]) } : nil
            let pick = MemberSearch(beside: members, goal: goal, in: view).pick(
                among: required ?? Array(view.disks.indices), &random,
                isAllowed: {
                    isAllowed($0) && (view.links.isIntact || view.hasHub(members + [$0]))
                },
                penalty: { Copysets.penalty(for: copysets($0), beside: members) })
            guard let pick else { break }
            picks.append(pick)
        }
        guard goal.acceptsWrites(with: picks.count) else { return nil }
        let known = copysets(picks[0].disk)
        if known.count >= Copysets.usual,
            let members = chooseCopyset(known, like: picks.map(\.disk), view, &random, isAllowed)
        {
            picks = view.positions(of: members).enumerated().map { count, position in
                MemberSearch(beside: Array(members[..<count]), goal: goal, in: view)
                    .describe(position, candidates: known.count)
            }
        }
        let members = picks.map(\.disk)
        let primary = choosePrimary(members, view)
        return MemberChoice(
            members: members.sorted(), primary: primary.disk,
            reason: MemberReason(goal: goal, picks: picks, primaries: primary.count))
    }

    /// The usable members of one of the copysets, if they are as good a place as `model`.
    private static func chooseCopyset(
        _ copysets: [[DiskID]], like model: [DiskID], _ view: ClusterView,
        _ random: inout SeededRandom, _ isAllowed: (DiskID) -> Bool
    ) -> [DiskID]? {
        var found: [[DiskID]] = []
        // Random draws first, then a scan, which finds even the only usable copyset.
        for attempt in -MemberSearch.draws..<copysets.count where found.count < 3 {
            let copyset = copysets[attempt < 0 ? random.below(copysets.count) : attempt]
            let members = copyset.filter { view.obstacle($0) == nil && isAllowed($0) }
            if isAsGood(members, as: model, in: view) { found.append(members) }
        }
        func costs(_ members: [DiskID]) -> (highest: Int, lowest: Int) {
            let costs = members.compactMap(view.disk).map { cost($0.usedPercent, $0.loadClass) }
            return (costs.max() ?? 0, costs.min() ?? 0)
        }
        return found.min { costs($0) < costs($1) }
    }

    /// Whether a set on `members` has as many replicas as one on `model`, and is no worse in its
    /// failure domains, its medium, its links and its slow disks.
    package static func isAsGood(_ members: [DiskID], as model: [DiskID], in view: ClusterView)
        -> Bool
    {
        guard members.count == model.count else { return false }
        let (own, other) = (view.positions(of: members), view.positions(of: model))
        func foreign(_ positions: [Int]) -> Int {
            positions.count { view.isForeign(view.disks[$0]) }
        }
        func hubs(_ disks: [DiskID]) -> Int { disks.count { view.connects($0, to: disks) } }
        return own.count == members.count && view.isSeparated(own, asWellAs: other)
            && view.slowCount(of: members) <= view.slowCount(of: model)
            && foreign(own) <= foreign(other) && hubs(members) >= hubs(model)
    }

    /// One more member for a set, of the disks that `isAllowed` lets pass; nil if there is no
    /// place. Members that the view does not know separate nothing. A disk that `isFree` rejects
    /// is returned only if all equally good ones are busy too: the caller then waits for it.
    /// `isAllowed` is usually called for a few disks only.
    package static func chooseLearner(
        beside members: [DiskID], goal: Redundancy, in view: ClusterView,
        random: inout SeededRandom,
        isAllowed: (DiskID) -> Bool, isFree: (DiskID) -> Bool = { _ in true },
        copysets: Copysets.Lookup = { _ in [] }
    ) -> MemberReason.Pick? {
        let search = MemberSearch(beside: members, goal: goal, in: view)
        func pickAny(_ random: inout SeededRandom) -> MemberReason.Pick? {
            search.pick(
                among: Array(view.disks.indices), &random, isAllowed: isAllowed, isFree: isFree,
                penalty: { Copysets.penalty(for: copysets($0), beside: members) })
        }
        guard let known = members.map(copysets).max(by: { $0.count < $1.count }),
            known.count >= Copysets.usual
        else { return pickAny(&random) }
        let partners = view.positions(of: Copysets.completions(of: members, in: known)).filter {
            view.sites[$0].obstacle == nil
                && view.disks[$0].usedPercent <= view.usedPercent + crowdedMargin
        }
        guard
            let partner = search.pick(
                among: partners, &random, isAllowed: isAllowed, isFree: isFree)
        else { return pickAny(&random) }
        // A second target halves the time in which the copyset is repaired.
        let mayWiden =
            known.count < Copysets.limit
            && !partners.contains {
                view.disks[$0].id != partner.disk && isAllowed(view.disks[$0].id)
            }
        let rank = search.rank(of: partner.disk, isFree: !mayWiden || isFree(partner.disk))
        guard search.mayExceed(rank), let other = pickAny(&random) else { return partner }
        let otherRank = search.rank(of: other.disk, isFree: !mayWiden || isFree(other.disk))
        return otherRank > rank ? other : partner
    }

    /// The backup to remove from a set of at least two members: one of the least separated, drawn
    /// in proportion to how full its disk is.
    package static func chooseSurplus(
        of members: [DiskID], primary: DiskID, in view: ClusterView, random: inout SeededRandom
    ) -> DiskID {
        let backups = members.filter { $0 != primary }
        let worst = backups.map { separation(of: $0, from: members, in: view) }.min()
        let nearest = backups.filter { separation(of: $0, from: members, in: view) == worst }
        let lots = nearest.flatMap {
            repeatElement($0, count: 1 + (view.disk($0)?.usedPercent ?? 0))
        }
        return lots[random.below(lots.count)]
    }

    /// Whether `target` can replace the planned target of a move: it stays emptier than the source
    /// was, and it is at least as well separated from the members that stay.
    package static func isSubstitute(
        _ target: DiskID, source: DiskID, beside stay: [DiskID], bytes: UInt64, in view: ClusterView
    ) -> Bool {
        guard let to = view.disk(target), let from = view.disk(source) else { return false }
        if view.separatesMedia, to.medium != from.medium { return false }
        return UInt128(to.used + bytes) * UInt128(from.capacity)
            <= UInt128(from.used) * UInt128(to.capacity)
            && separation(of: target, from: stay, in: view)
                >= separation(of: source, from: stay, in: view)
    }

    /// Whether `target` shares a server or a host with the other members only if `source` does.
    package static func keepsHostsApart(
        _ target: DiskID, replacing source: DiskID, in members: [DiskID], _ view: ClusterView
    ) -> Bool {
        let stay = members.filter { $0 != source }
        return separation(of: target, from: stay, in: view)
            >= min(separation(of: source, from: stay, in: view), .otherHost)
    }

    /// Whether `target` is further from the other members than `source`.
    package static func separates(
        _ target: DiskID, replacing source: DiskID, in members: [DiskID], _ view: ClusterView
    ) -> Bool {
        let stay = members.filter { $0 != source }
        return separation(of: target, from: stay, in: view)
            > separation(of: source, from: stay, in: view)
    }

    private static func separation(
        of disk: DiskID, from members: [DiskID], in view: ClusterView
    ) -> Separation {
        let others = view.positions(of: members.filter { $0 != disk })
        return view.positions(of: [disk]).first.map { view.separation(of: $0, from: others) }
            ?? .otherDisk
    }

    /// Why no disk can be one more member: the first of those that are none yet.
    package static func unfit(beside members: [DiskID], in view: ClusterView) -> [UnfitDisk] {
        view.disks.prefix(WaitReason.named + members.count).filter { !members.contains($0.id) }
            .prefix(WaitReason.named).map {
                UnfitDisk(disk: $0.id, obstacle: view.obstacle($0.id))
            }
    }

    /// Twice the load counts as much as 5 points of fullness: large disks may be busier than
    /// small ones, and a disk that is much busier than all others is left alone.
    static func cost(_ usedPercent: Int, _ loadClass: Int) -> Int {
        usedPercent + 5 * loadClass
    }

    /// The member that is primary of the fewest open sets; of several the least loaded one.
    private static func choosePrimary(
        _ members: [DiskID], _ view: ClusterView
    ) -> (disk: DiskID, count: Int) {
        let hubs = members.preferring { view.connects($0, to: members) }
        let counted = view.positions(of: hubs).map {
            (disk: view.disks[$0], count: Int(view.sites[$0].primaries))
        }
        let least = counted.min {
            ($0.count, $0.disk.recentBytes) < ($1.count, $1.disk.recentBytes)
        }
        guard let least else { preconditionFailure("a set has members") }
        return (least.disk.id, least.count)
    }

    /// The set of a new chunk: an open one with room, all of whose members take chunks,
    /// with `goal` members unless all such sets are smaller; nil if there is none. Its primary
    /// is on one of the servers in `avoiding` only if that is true of every such set.
    /// `ahead` counts the earlier chunks of its allocation. The disk `excluded` is never a member.
    package static func chooseSet(
        for goal: Redundancy, in view: ClusterView, avoiding: Set<ServerID> = [], ahead: Int = 0,
        excluded: DiskID? = nil, random: inout SeededRandom
    ) -> SetChoice? {
        guard !view.sets.isEmpty else { return nil }
        func judge(_ set: ClusterView.OpenSet) -> SetReason? {
            if let excluded, set.members.contains(excluded) { return nil }
            return assess(set, goal, view)
        }
        func isReachable(_ set: ClusterView.OpenSet) -> Bool {
            if avoiding.isEmpty, view.links.isIntact { return true }
            guard let server = view.disk(set.primary)?.server else { return false }
            return !avoiding.contains(server) && !view.isIsolated(server)
        }
        func draw(_ random: inout SeededRandom) -> SetReason? {
            let set = view.sets[random.below(view.sets.count)]
            guard isReachable(set), !goal.isShort(set.members.count) else { return nil }
            return judge(set).flatMap { $0.isSlow ? nil : $0 }
        }
        var (first, second) = (SetReason?.none, SetReason?.none)
        // If most sets are usable, a few draws replace a scan of all sets.
        for _ in 0..<8 {
            guard let reason = draw(&random) else { continue }
            if case .some = first {
                second = reason
                break
            }
            first = reason
        }
        if case .none = first {
            let usable = view.sets.compactMap { set in judge(set).map { (set: set, reason: $0) } }
            let best = goal.limited(to: usable.map(\.reason.members).max() ?? 0)
            let largest = usable.filter { !best.isShort($0.reason.members) }
                .preferring { isReachable($0.set) }.map(\.reason).preferring { !$0.isSlow }
            guard !largest.isEmpty else { return nil }
            first = largest[random.below(largest.count)]
            second = largest[random.below(largest.count)]
        }
        guard let first else { return nil }
        let other = second ?? first
        var best = first
        // Sets often share their fullest disk. The tie-break gives a new server its share.
        if (cost(other.usedPercent, other.loadClass), other.lowestPercent)
            < (cost(best.usedPercent, best.loadClass), best.lowestPercent)
        {
            best = other
        }
        // A chunk with data cannot change its set, so its writes fail once one member is full.
        let (room, size) = (view.neededRoom(ahead: ahead), best.members)
        for _ in 0..<redraws where best.isFillingEarly || best.room < room {
            if let next = draw(&random), !next.isFillingEarly, next.room >= room { best = next }
        }
        if best.room < room {
            let roomy: [SetReason] = view.sets.filter(isReachable).compactMap(judge)
                .filter { $0.room >= room && $0.members >= size }.preferring { !$0.isSlow }
            if !roomy.isEmpty { best = roomy[random.below(roomy.count)] }
        }
        let rejected = best.set == other.set ? first.set : other.set
        best.preferredTo = rejected == best.set ? nil : rejected
        return SetChoice(set: best.set, reason: best)
    }

    /// An open set with this primary that can replace `choice`: it is as large, not slow, and at
    /// most 10 points fuller. Returns nil if there is none.
    package static func alternative(
        to choice: SetChoice, ledBy primary: DiskID, for goal: Redundancy, in view: ClusterView
    ) -> SetID? {
        let room = min(view.neededRoom(ahead: 0), choice.reason.room)
        let led = view.sets.filter { $0.primary == primary }.compactMap { assess($0, goal, view) }
        return led.filter { $0.room >= room }.filter {
            !$0.isSlow && $0.members >= choice.reason.members
                && (!$0.isFillingEarly || choice.reason.isFillingEarly)
                && $0.usedPercent <= choice.reason.usedPercent + 10
        }.min { $0.usedPercent < $1.usedPercent }?.set
    }

    /// What the set looks like to a new chunk; nil if it can't take one.
    private static func assess(
        _ set: ClusterView.OpenSet, _ goal: Redundancy, _ view: ClusterView
    ) -> SetReason? {
        guard set.stored < view.setSize, !set.members.isEmpty else { return nil }
        var reason = SetReason(
            set: set.set, members: set.members.count, goal: goal, usedPercent: 0,
            loadClass: UInt64.bitWidth - (set.recentBytes >> 20).leadingZeroBitCount)
        for member in set.members {
            guard let index = view.position(of: member), view.takesChunks(at: index) else {
                return nil
            }
            let disk = view.disks[index]
            let percent = disk.usedPercent
            reason.usedPercent = max(reason.usedPercent, percent)
            reason.lowestPercent = min(reason.lowestPercent, percent)
            reason.loadClass = max(reason.loadClass, disk.loadClass)
            reason.room = min(reason.room, disk.free)
            if view.isSlow(disk) { reason.isSlow = true }
            if view.isFillingEarly(disk) { reason.isFillingEarly = true }
        }
        return reason
    }
}

extension Array {
    /// The elements that satisfy the predicate, or all elements if none does.
    package func preferring(_ isPreferred: (Element) -> Bool) -> [Element] {
        let preferred = filter(isPreferred)
        return preferred.isEmpty ? self : preferred
    }
}
