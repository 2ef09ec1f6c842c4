// The usage of the disks that take part in a plan, as it will be after the moves so far.
//
// Fullness is counted in millionths of a disk, so that it is the same on every machine (T3).

import Base

/// Disks are identified by their position in the view.
struct DiskUsage: Sendable {
    private let capacities: [UInt64]
    private var used: [UInt64]
    /// The disks that take part, emptiest first.
    private(set) var order: [Int] = []
    /// Nil for a disk that does not take part.
    private var levels: [Int?]
    private var sum = 0
    private var squares = 0

    /// With a medium, only its disks take part.
    init(_ view: ClusterView, on medium: Medium?) {
        capacities = view.disks.map(\.capacity)
        used = view.disks.map(\.used)
        levels = view.disks.map { _ in nil }
        for (index, disk) in view.disks.enumerated() {
            let obstacle = view.sites[index].obstacle
            guard disk.capacity > 0, obstacle == nil || obstacle == .isFull,
                !view.isIsolated(disk.server), disk.has(medium)
            else { continue }
            let level = level(of: index, with: disk.used)
            levels[index] = level
            order.append(index)
            sum += level
            squares += level * level
        }
        order = order.sorted { (fullness($0), $0) < (fullness($1), $1) }
    }

    /// Capped at ten times the capacity, so that the sum of the squares cannot overflow.
    private func level(of disk: Int, with bytes: UInt64) -> Int {
        Int(min(UInt128(bytes) * 1_000_000 / UInt128(capacities[disk]), 10_000_000))
    }

    func contains(_ disk: Int) -> Bool { levels[disk] != nil }
    func fullness(_ disk: Int) -> Int { levels[disk] ?? 0 }
    var mean: Int { sum / max(1, order.count) }
    var highest: Int { order.last.map(fullness) ?? 0 }
    /// The difference between the fullest and the emptiest disk.
    var spread: Int { highest - (order.first.map(fullness) ?? 0) }

    /// The standard deviation of fullness, rounded down, by Newton's method.
    var deviation: Int {
        let number = variance(sum, squares)
        var guess = number
        while guess > 1 {
            let next = (guess + number / guess) / 2
            if next >= guess { break }
            guess = next
        }
        return guess
    }

    private func variance(_ sum: Int, _ squares: Int) -> Int {
        guard !order.isEmpty else { return 0 }
        let mean = sum / order.count
        return (squares - 2 * mean * sum + order.count * mean * mean) / order.count
    }

    /// The size of the move that makes two disks equally full.
    func idealBytes(from: Int, to: Int) -> UInt64 {
        let (one, other) = (UInt128(capacities[from]), UInt128(capacities[to]))
        let gap = UInt128(max(0, fullness(from) - fullness(to)))
        return UInt64(clamping: one * other / (one + other) * gap / 1_000_000)
    }

    /// The bytes that a disk can take before it reaches the share that is kept free (C20).
    func room(on disk: Int) -> UInt64 {
        let usable = UInt64(UInt128(capacities[disk]) * UInt128(100 - Limits.reservePercent) / 100)
        return usable - min(usable, used[disk])
    }

    private func changes(_ bytes: UInt64, _ from: Int, _ to: Int) -> [(disk: Int, used: UInt64)] {
        [(from, used[from] - min(used[from], bytes)), (to, used[to] + bytes)]
    }

    private func totals(after changes: [(disk: Int, used: UInt64)]) -> (sum: Int, squares: Int) {
        changes.reduce((sum, squares)) { totals, change in
            let (old, new) = (fullness(change.disk), level(of: change.disk, with: change.used))
            return (totals.0 + new - old, totals.1 + new * new - old * old)
        }
    }

    /// Whether the move lowers the variance.
    func improves(moving bytes: UInt64, from: Int, to: Int) -> Bool {
        let after = totals(after: changes(bytes, from, to))
        return variance(after.sum, after.squares) < variance(sum, squares)
    }

    mutating func move(_ bytes: UInt64, from: Int, to: Int) {
        let changes = changes(bytes, from, to)
        (sum, squares) = totals(after: changes)
        for (disk, bytes) in changes {
            order.remove(at: rank(of: disk))
            used[disk] = bytes
            levels[disk] = level(of: disk, with: bytes)
            order.insert(disk, at: rank(of: disk))
        }
    }

    private func rank(of disk: Int) -> Int {
        order.sortedIndex(notBelow: { (fullness($0), $0) < (fullness(disk), disk) })
    }
}
