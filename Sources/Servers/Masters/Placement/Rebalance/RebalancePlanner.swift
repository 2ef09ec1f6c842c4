// Plans the moves that make all disks equally full. The planner is greedy: the emptiest disk takes
// the set that fits best from a fuller one. It prefers moves into a copyset that the emptiest disk
// already has. A copyset then migrates as a whole, and the number of copysets does not grow.
//
// Invariants:
//  1. Every move lessens the unevenness of the disks, as they are after the moves before it.
//  2. A set is moved once, and its members are as well separated after as before: so any prefix
//     of a plan leaves redundancy and failure domains no worse (C19).
//  3. Nothing goes to a disk with an obstacle, or above the share that is kept free (C20).
//  4. One step examines the copysets of one disk and its partners, so `advance` can stop soon.
//  5. In a cell that separates its media, each medium is planned by itself.

package import Base

/// A move with the reason for it.
package struct PlannedMove: Hashable, Sendable {
    package var move: ReplicaMove
    /// How full the disk that gives is before the move, in millionths.
    package var fromUsed: Int
    /// How full the one that gets is before the move, in millionths.
    package var toUsed: Int
    /// The unevenness after the move, in millionths.
    package var score: Int
}

/// Disks are identified by their position in the view.
package struct RebalancePlanner: Sendable {
    /// A copyset, and the member that a move would replace.
    private struct Source: Hashable, Sendable {
        let copyset: [DiskID]
        let giver: Int
    }
    /// A disk, and a chunk server process that can take none of its sets.
    private struct Barrier: Hashable, Sendable {
        let giver: Int
        let unit: UInt64
    }

    /// A giver that continues a migration may fall this far below the mean, in millionths. That is
    /// a little more than the share of one copyset.
    private static let slack = 25_000
    /// A step reads no further copyset once it has a candidate and has done this much work.
    private static let effort = 64

    private let view: ClusterView
    private let threshold: Int
    private let fullThreshold: Int
    private var bytesLeft: UInt64
    /// For each disk, the bytes that it may still send or receive.
    private var allowances: [UInt64]
    /// The medium that is being planned, those that follow it, and those that are done.
    private var usage: DiskUsage
    private var later: [DiskUsage]
    private var earlier: [DiskUsage] = []
    private var candidates = MoveCandidates()
    /// For a taker, the sources whose sets would land in a copyset that it has.
    private var migrations: [Int: [Source]] = [:]
    /// The copysets that the planned moves create, by disk.
    private var created: [DiskID: [[DiskID]]] = [:]
    private var barriers: Set<Barrier> = []
    /// The disks that can take nothing more.
    private var exhausted: Set<Int> = []
    /// The current taker, and the number of givers that had nothing for it.
    private var search: (taker: Int, tried: Int)?

    /// The moves, in the order in which they should be made.
    package private(set) var moves: [PlannedMove] = []
    /// The number of sets and copysets that the planner has examined.
    package private(set) var work = 0
    /// The unevenness as it is now: the standard deviation of how full the disks are, in
    /// millionths. The deviations of separate media are added.
    package let scoreBefore: Int

    /// The plan ends when no two disks differ by more than `threshold` millionths. A lower
    /// `fullThreshold` applies if the source disk is over 95 % full. `maxBytes` limits all moves
    /// together. A disk that has reached its `allowance` takes part in no more.
    package init(
        view: ClusterView, threshold: Int, fullThreshold: Int = .max, maxBytes: UInt64 = .max,
        allowance: (ClusterView.Disk) -> UInt64 = { _ in .max }
    ) {
        self.view = view
        self.threshold = threshold
        self.fullThreshold = min(threshold, fullThreshold)
        bytesLeft = maxBytes
        allowances = view.disks.map(allowance)
        let media: [Medium?] = view.separatesMedia ? Medium.allCases : [nil]
        later = media.map { DiskUsage(view, on: $0) }
        scoreBefore = later.reduce(0) { $0 + $1.deviation }
        usage = later.removeLast()
    }

    /// Whether no two disks differ by more than the threshold after the moves so far.
    package var isEven: Bool { usages.allSatisfy { $0.spread <= threshold(at: $0.highest) } }
    private var usages: [DiskUsage] { earlier + [usage] + later }

    /// Completes the plan and returns its moves.
    package mutating func run(over catalog: some SetCatalog) -> [PlannedMove] {
        _ = advance(by: .max, over: catalog)
        return moves
    }

    /// Plans until it has done about `budget` work. Returns true once the plan is complete.
    package mutating func advance(by budget: Int, over catalog: some SetCatalog) -> Bool {
        let start = work
        while work - start < budget {
            guard moves.count < Limits.rebalanceMoves else { return true }
            if step(catalog) { continue }
            guard let next = later.popLast() else { return true }
            earlier.append(exchange(&usage, with: next))
        }
        return false
    }

    /// Tries one giver for the emptiest disk. Returns false if no disk can take anything.
    private mutating func step(_ catalog: some SetCatalog) -> Bool {
        work += 1
        guard let (taker, tried) = search else {
            let taker = usage.order.first { allowances[$0] > 0 && !exhausted.contains($0) }
            work += exhausted.count / Self.effort
            guard let taker, let fullest = usage.order.last, hasGap(fullest, taker) else {
                return false
            }
            if !continueMigration(to: taker, catalog) { search = (taker, 0) }
            return true
        }
        // The loop over givers ends at the taker itself at the latest.
        let giver = usage.order[usage.order.count - 1 - tried]
        guard hasGap(giver, taker) else {
            exhausted.insert(taker)
            search = nil
            return true
        }
        search = startMigration(from: giver, to: taker, catalog) ? nil : (taker, tried + 1)
        return true
    }

    private func hasGap(_ giver: Int, _ taker: Int) -> Bool {
        usage.fullness(giver) - usage.fullness(taker) > max(0, threshold(at: usage.fullness(giver)))
    }

    private func threshold(at fullness: Int) -> Int {
        fullness > (100 - Limits.reservePercent) * 10_000 ? fullThreshold : threshold
    }

    // MARK: Choosing a source

    private mutating func continueMigration(to taker: Int, _ catalog: some SetCatalog) -> Bool {
        if migrations[taker] == nil { migrations[taker] = findMigrations(to: taker, catalog) }
        let floor = usage.mean - min(Self.slack, threshold / 2)
        var sources = migrations[taker] ?? []
        work += sources.count / 8
        sources.removeAll { usage.fullness($0.giver) < floor || !hasGap($0.giver, taker) }
        defer { migrations[taker] = sources }
        while let giver = sources.map(\.giver).max(by: { usage.fullness($0) < usage.fullness($1) })
        {
            let copysets = sources.filter { $0.giver == giver }.map(\.copyset)
            if moveBest(of: copysets, from: giver, to: taker, catalog) != nil { return true }
            sources.removeAll { $0.giver == giver }
        }
        return false
    }

    /// The copysets that differ from one of the taker's in the taker only.
    private mutating func findMigrations(to taker: Int, _ catalog: some SetCatalog) -> [Source] {
        let id = view.disks[taker].id
        var found: [Source] = []
        var seen: Set<Source> = []
        for own in catalog.copysets(of: id).suffix(Copysets.limit) {
            let stay = own.filter { $0 != id }
            let others = stay.first.map(catalog.copysets) ?? []
            work += 1 + others.count / 8
            for copyset in others
            where copyset.count == own.count && stay.allSatisfy(copyset.contains) {
                guard
                    let giver = copyset.first(where: { !own.contains($0) }).flatMap(view.position),
                    usage.contains(giver)
                else { continue }
                let source = Source(copyset: copyset, giver: giver)
                if seen.insert(source).inserted, mayJoin(taker, source) { found.append(source) }
            }
        }
        return found
    }

    private mutating func startMigration(from giver: Int, to taker: Int, _ catalog: some SetCatalog)
        -> Bool
    {
        let barrier = Barrier(giver: giver, unit: view.sites[taker].unit)
        guard allowances[giver] > 0, !barriers.contains(barrier) else { return false }
        let (from, to) = (view.disks[giver].id, view.disks[taker].id)
        let all = catalog.copysets(of: from)
        work += all.count
        let possible = all.filter { mayJoin(taker, Source(copyset: $0, giver: giver)) }
        if possible.isEmpty { barriers.insert(barrier) }
        func copysets(of disk: DiskID) -> [[DiskID]] {
            catalog.copysets(of: disk) + (created[disk] ?? [])
        }
        let partners = Set(copysets(of: to).suffix(Copysets.limit).joined())
        var tiers: [[[DiskID]]] = [[], [], []]
        for copyset in possible where !copyset.contains(to) {
            let stay = copyset.filter { $0 != from }
            let isAtLimit = stay.contains {
                catalog.copysets(of: $0).count + (created[$0]?.count ?? 0) >= Copysets.limit
            }
            tiers[isAtLimit ? 2 : stay.contains(where: partners.contains) ? 1 : 0].append(copyset)
        }
        for tier in tiers {
            guard let copyset = moveBest(of: tier, from: giver, to: taker, catalog) else {
                continue
            }
            migrations[taker, default: []].append(Source(copyset: copyset, giver: giver))
            let new = copyset.map { $0 == from ? to : $0 }.sorted()
            guard created[to]?.contains(new) != true, !catalog.copysets(of: to).contains(new) else {
                return true
            }
            for disk in new { created[disk, default: []].append(new) }
            return true
        }
        return false
    }

    /// Whether links and failure domains let the taker replace the giver. The answer is the same
    /// for all disks of the taker's process.
    private func mayJoin(_ taker: Int, _ source: Source) -> Bool {
        let before = view.positions(of: source.copyset)
        return view.isSeparated(before.map { $0 == source.giver ? taker : $0 }, asWellAs: before)
            && view.connects(view.disks[taker].id, to: source.copyset)
    }

    // MARK: Choosing a set

    /// Moves the set that comes closest to making the two disks equally full, and returns its
    /// copyset. Returns nil if no set helps.
    private mutating func moveBest(
        of copysets: [[DiskID]], from giver: Int, to taker: Int, _ catalog: some SetCatalog
    ) -> [DiskID]? {
        let ideal = usage.idealBytes(from: giver, to: taker)
        guard ideal > 0 else { return nil }
        // Twice the ideal would only exchange the roles of the two disks. The margin allows for
        // record headers and padding, which the bytes of a set do not include.
        let most = min(min(ideal, .max / 7) * 7 / 4, bytesLeft, usage.room(on: taker))
        var best: (set: MovableSet, copyset: [DiskID])?
        let start = work
        for copyset in copysets where most > 0 && (best == nil || work - start < Self.effort) {
            work += 1
            // Any member may be the primary, which sends the data.
            guard view.positions(of: copyset).allSatisfy({ allowances[$0] > 0 }),
                let set = candidates.closest(
                    to: ideal, atMost: most, in: copyset, for: view.disks[taker].id, catalog,
                    work: &work)
            else { continue }
            if set.distance(to: ideal) < best?.set.distance(to: ideal) ?? .max {
                best = (set, copyset)
            }
        }
        guard let best, usage.improves(moving: best.set.bytes, from: giver, to: taker) else {
            return nil
        }
        add(best.set, from: giver, to: taker)
        return best.copyset
    }

    private mutating func add(_ set: MovableSet, from giver: Int, to taker: Int) {
        let (fromUsed, toUsed) = (usage.fullness(giver), usage.fullness(taker))
        usage.move(set.bytes, from: giver, to: taker)
        candidates.remove(set)
        bytesLeft -= set.bytes
        for disk in view.positions(of: set.members) + [taker] {
            allowances[disk] -= min(allowances[disk], set.bytes)
        }
        let move = ReplicaMove(
            set: set.set, epoch: set.epoch, from: view.disks[giver].id, to: view.disks[taker].id,
            bytes: set.bytes)
        let score = usages.reduce(0) { $0 + $1.deviation }
        moves.append(PlannedMove(move: move, fromUsed: fromUsed, toUsed: toUsed, score: score))
    }
}
