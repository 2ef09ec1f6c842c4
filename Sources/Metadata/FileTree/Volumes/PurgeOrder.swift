// The order in which a volume's deleted files are purged early (V16): temporary files first, then
// those of the owner who keeps the most. The index is derived from the rows.

import Base

struct PurgeOrder: Sendable {
    /// The resource that a purge must free.
    enum Shortage: Sendable {
        case bytes, names

        func amount(of usage: VolumeUsage) -> UInt64 { self == .bytes ? usage.bytes : usage.files }
    }
    private enum Group: Comparable, Sendable {
        case empty, small, large
        /// Old versions that a rename has replaced.
        case replaced
    }
    /// The rows of one owner and one group.
    private struct Queue: Comparable, Sendable {
        var volume: VolumeID
        /// 0 for temporary and restored files; otherwise the user ID plus 1.
        var account: UInt64 = 0
        var group = Group.empty

        static func < (left: Self, right: Self) -> Bool {
            (left.volume, left.account, left.group) < (right.volume, right.account, right.group)
        }
    }
    private struct Member: Keyed, Comparable, Sendable {
        var queue: Queue
        var number: UInt64
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            left.queue != right.queue ? left.queue < right.queue : left.number < right.number
        }
    }
    private struct Total: Keyed, Sendable {
        var key: Queue
        var weight: VolumeUsage
    }
    static let largeSize: UInt64 = 1 << 20

    private var members = OrderedTable<Member>()
    private var totals = OrderedTable<Total>()

    private static func member(_ row: DeletedRow) -> Member? {
        guard let details = row.details else { return nil }
        let size: Group =
            details.stored == 0 ? .empty : details.stored < largeSize ? .small : .large
        let queue = Queue(
            volume: row.key.volume,
            account: row.isExpendable ? 0 : UInt64(details.owner) + 1,
            group: details.origin.isReplaced ? .replaced : size)
        return Member(queue: queue, number: row.key.number)
    }

    mutating func insert(_ row: DeletedRow) {
        guard let member = Self.member(row), !members.contains(member) else { return }
        members.insert(member)
        add(row.weight, to: member.queue, &+)
    }
    mutating func remove(_ row: DeletedRow) {
        guard let member = Self.member(row), members.remove(member) != nil else { return }
        add(row.weight, to: member.queue, &-)
    }
    private mutating func add(
        _ weight: VolumeUsage, to queue: Queue, _ apply: (UInt64, UInt64) -> UInt64
    ) {
        let sum = (totals.remove(queue)?.weight ?? .zero).combined(with: weight, apply)
        if sum != .zero { totals.insert(Total(key: queue, weight: sum)) }
    }

    /// The row to purge next in a volume. `excess` is the amount to free.
    func next(for shortage: Shortage, in volume: VolumeID, excess: UInt64 = .max) -> DeletedKey? {
        guard let (owner, sum) = firstAccount(for: shortage, in: volume) else { return nil }
        var found: [DeletedKey] = []
        for total in totals.elements(from: owner) {
            guard total.key.volume == owner.volume, total.key.account == owner.account else {
                break
            }
            let amount = shortage.amount(of: total.weight)
            // A group that holds too little to matter is spared.
            guard amount >= max(1, min(excess, sum / 16)), let row = oldest(in: total.key) else {
                continue
            }
            if total.key.group == .replaced, amount > sum / 2 { return row }
            found.append(row)
        }
        return found.min()
    }

    /// The first queue of the account that must give way, and its amount. This visits each owner.
    private func firstAccount(for shortage: Shortage, in volume: VolumeID) -> (Queue, UInt64)? {
        var current = (queue: Queue(volume: .none), sum: UInt64(0))
        var best = current
        for total in totals.elements(from: Queue(volume: volume)) {
            guard total.key.volume == volume else { break }
            let queue = Queue(volume: total.key.volume, account: total.key.account)
            if queue != current.queue { current = (queue, 0) }
            current.sum &+= shortage.amount(of: total.weight)
            if queue.account == 0, current.sum > 0 { return (queue, current.sum) }
            if current.sum > best.sum { best = current }
        }
        return best.sum > 0 ? (best.queue, best.sum) : nil
    }

    private func oldest(in queue: Queue) -> DeletedKey? {
        var found = members.elements(from: Member(queue: queue, number: 0))
        return found.next().map { DeletedKey(volume: queue.volume, number: $0.number) }
    }
}

extension DeletedRow {
    /// What the row counts against the limits on deleted files.
    var weight: VolumeUsage { details.map { VolumeUsage(bytes: $0.stored, files: 1) } ?? .zero }
    /// Nobody is expected to miss the row.
    var isExpendable: Bool { isRestored || details?.origin.isTemporary == true }
}
