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

package import Base

/// The rules of placement; it has no state.
package enum PlacementPolicy {
    /// Fewer members than this are never enough for a new set.
    package static func minimum(goal: Int) -> Int { min(goal, 2) }

    typealias Candidate = (disk: ClusterView.Disk, server: ClusterView.Server)

    /// Members of a new set, `goal` of them (1 to `Limits.members`) or as many as there are
    /// places for, and its primary; nil if that is fewer than `minimum`.
    package static func chooseMembers(
        goal: Int, in view: ClusterView, random: inout SeededRandom
    ) -> MemberChoice? {
        precondition((1...Limits.members).contains(goal), "goal out of range")
        let all = candidates(in: view) { _ in true }
        var left = all
        var chosen: [Candidate] = []
        var picks: [MemberReason.Pick] = []
        while chosen.count < goal,
            let (index, pick) = next(left, chosen, goal: goal, in: view, &random)
        {
            picks.append(pick)
            chosen.append(left.remove(at: index))
            guard !view.links.isIntact else { continue }
            let members = chosen.map(\.disk.id)
            left = all.filter {
                !members.contains($0.disk.id) && view.hasHub(members + [$0.disk.id])
            }
        }
        guard chosen.count >= minimum(goal: goal) else { return nil }
        let primary = choosePrimary(chosen.map(\.disk), view)
        return MemberChoice(
            members: chosen.map(\.disk.id).sorted(), primary: primary.disk,
            reason: MemberReason(goal: goal, picks: picks, primaries: primary.count))
    }

    /// One more member for a set, of the disks that `isAllowed` lets pass; nil if there is no
    /// place. Members that the view does not know separate nothing. A disk that `isFree` rejects
    /// is returned only if all equally good ones are busy too: the caller then waits for it.
    package static func chooseLearner(
        beside members: [DiskID], goal: Int, in view: ClusterView, random: inout SeededRandom,
        isAllowed: (DiskID) -> Bool, isFree: (DiskID) -> Bool = { _ in true }
    ) -> MemberReason.Pick? {
        let left = candidates(in: view) { isAllowed($0) && !members.contains($0) }
        return next(left, located(members, view), goal: goal, in: view, &random, isFree)?.pick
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
        return UInt128(to.used + bytes) * UInt128(from.capacity)
            <= UInt128(from.used) * UInt128(to.capacity)
            && separation(of: target, from: stay, in: view)
                >= separation(of: source, from: stay, in: view)
    }

    private static func separation(
        of disk: DiskID, from members: [DiskID], in view: ClusterView
    ) -> Separation {
        let others = located(members.filter { $0 != disk }, view)
        return located([disk], view).first.map { separation($0, others) } ?? .otherDisk
    }

    private static func located(_ disks: [DiskID], _ view: ClusterView) -> [Candidate] {
        disks.compactMap { id in
            view.disk(id).flatMap { disk in view.server(disk.server).map { (disk, $0) } }
        }
    }

    /// Why no disk can be one more member: the first of those that are none yet.
    package static func unfit(beside members: [DiskID], in view: ClusterView) -> [UnfitDisk] {
        view.disks.filter { !members.contains($0.id) }.prefix(WaitReason.named).map {
            UnfitDisk(disk: $0.id, obstacle: view.obstacle($0.id))
        }
    }

    private static func candidates(
        in view: ClusterView, _ isAllowed: (DiskID) -> Bool
    ) -> [Candidate] {
        view.disks.compactMap { disk in
            guard let server = view.server(disk.server), view.obstacle(disk, server) == nil,
                isAllowed(disk.id)
            else { return nil }
            return (disk, server)
        }
    }

    /// The better of two draws among those that are best separated from the chosen ones.
    private static func next(
        _ left: [Candidate], _ chosen: [Candidate], goal: Int, in view: ClusterView,
        _ random: inout SeededRandom, _ isFree: (DiskID) -> Bool = { _ in true }
    ) -> (index: Int, pick: MemberReason.Pick)? {
        let separations = left.map { separation($0, chosen) }
        guard let best = separations.max() else { return nil }
        if best == .otherDisk, chosen.count >= minimum(goal: goal),
            hasOtherServer(view, chosen)
        {
            return nil
        }
        let members = chosen.map(\.disk.id)
        let indices = left.indices.filter { separations[$0] == best }
            .preferring { view.connects(left[$0].disk.id, to: members) }
            .preferring { isFree(left[$0].disk.id) }
            .preferring { left[$0].disk.delayClass <= view.slowestUsual }
        let first = draw(left, indices, &random)
        let second = draw(left, indices, &random)
        let costs = [first, second].map { index in
            cost(left[index].disk.usedPercent, left[index].disk.loadClass)
        }
        let index = costs[1] < costs[0] ? second : first
        let other = index == first ? second : first
        let disk = left[index].disk
        let pick = MemberReason.Pick(
            disk: disk.id, separation: best, candidates: indices.count,
            usedPercent: disk.usedPercent, loadClass: disk.loadClass,
            preferredTo: other == index ? nil : left[other].disk.id)
        return (index, pick)
    }

    static func separation(
        _ candidate: Candidate, _ chosen: [Candidate]
    ) -> Separation {
        let server = candidate.server
        // The first member is as far from all others as the cell can tell.
        var separation = server.rack.isEmpty ? Separation.otherHost : .otherRack
        for other in chosen.map(\.server) {
            if server.id.unit == other.id.unit { return .otherDisk }
            if server.host == other.host {
                separation = .otherServer
            } else if server.rack == other.rack {
                separation = min(separation, .otherHost)
            }
        }
        return separation
    }

    /// Whether the cell has a server without a member, even one that is down or full just now.
    private static func hasOtherServer(_ view: ClusterView, _ chosen: [Candidate]) -> Bool {
        view.servers.contains { server in
            !chosen.contains { $0.server.id.unit == server.id.unit }
        }
    }

    /// One of the candidates, each in proportion to its free space: so that unequal disks
    /// become full at the same time.
    private static func draw(
        _ candidates: [Candidate], _ indices: [Int], _ random: inout SeededRandom
    ) -> Int {
        // In pages: capacities of all disks together stay far below 2^63.
        func weight(_ index: Int) -> UInt64 {
            candidates[index].disk.free / UInt64(Limits.page) + 1
        }
        let total = indices.reduce(0) { $0 + weight($1) }
        var rest = UInt64.random(in: 0..<total, using: &random)
        for index in indices {
            if rest < weight(index) { return index }
            rest -= weight(index)
        }
        preconditionFailure("the draw is below the sum of the weights")
    }

    /// Twice the load counts as much as 5 points of fullness: large disks may be busier than
    /// small ones, and a disk that is much busier than all others is left alone.
    private static func cost(_ usedPercent: Int, _ loadClass: Int) -> Int {
        usedPercent + 5 * loadClass
    }

    /// The member that is primary of the fewest open sets; of several the least loaded one.
    private static func choosePrimary(
        _ members: [ClusterView.Disk], _ view: ClusterView
    ) -> (disk: DiskID, count: Int) {
        let hubs = members.preferring { view.connects($0.id, to: members.map(\.id)) }
        let counted = hubs.map { disk in
            (disk: disk, count: view.sets.count { $0.primary == disk.id })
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
    package static func chooseSet(
        for goal: Int, in view: ClusterView, avoiding: Set<ServerID> = [],
        random: inout SeededRandom
    ) -> SetChoice? {
        guard !view.sets.isEmpty else { return nil }
        func isReachable(_ set: ClusterView.OpenSet) -> Bool {
            if avoiding.isEmpty, view.links.isIntact { return true }
            guard let server = view.disk(set.primary)?.server else { return false }
            return !avoiding.contains(server) && !view.isIsolated(server)
        }
        var found: [SetReason] = []
        // A few draws are enough where most sets are well: no look at thousands of them.
        for _ in 0..<8 where found.count < 2 {
            let set = view.sets[random.below(view.sets.count)]
            guard isReachable(set) else { continue }
            if set.members.count >= goal, let reason = assess(set, goal, view), !reason.isSlow {
                found.append(reason)
            }
        }
        if found.isEmpty {
            let usable = view.sets.compactMap { set in
                assess(set, goal, view).map { (set: set, reason: $0) }
            }
            let most = usable.map { min($0.reason.members, goal) }.max() ?? 0
            let largest = usable.filter { $0.reason.members >= most }
                .preferring { isReachable($0.set) }.map(\.reason).preferring { !$0.isSlow }
            guard !largest.isEmpty else { return nil }
            found = (0..<2).map { _ in largest[random.below(largest.count)] }
        }
        guard var best = found.first, let other = found.last else { return nil }
        // Sets often share their fullest disk. The tie-break gives a new server its share.
        if (cost(other.usedPercent, other.loadClass), other.lowestPercent)
            < (cost(best.usedPercent, best.loadClass), best.lowestPercent)
        {
            best = other
        }
        let rejected = best.set == other.set ? found[0].set : other.set
        best.preferredTo = rejected == best.set ? nil : rejected
        return SetChoice(set: best.set, reason: best)
    }

    /// What the set looks like to a new chunk; nil if it can't take one.
    private static func assess(
        _ set: ClusterView.OpenSet, _ goal: Int, _ view: ClusterView
    ) -> SetReason? {
        guard set.stored < view.setSize, !set.members.isEmpty else { return nil }
        var reason = SetReason(
            set: set.set, members: set.members.count, goal: goal, usedPercent: 0,
            loadClass: UInt64.bitWidth - (set.recentBytes >> 20).leadingZeroBitCount)
        for member in set.members {
            guard let disk = view.disk(member), view.takesChunks(member) else { return nil }
            reason.usedPercent = max(reason.usedPercent, disk.usedPercent)
            reason.lowestPercent = min(reason.lowestPercent, disk.usedPercent)
            reason.loadClass = max(reason.loadClass, disk.loadClass)
            if disk.delayClass > view.slowestUsual { reason.isSlow = true }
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
