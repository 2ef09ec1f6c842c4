// Write leases (V1) and their allowances (V8).
//
//   state     event                                 next
//   (none)    acquire                               held
//   held      release                               (none)
//   held      the session ends                      expired: it has no allowance, but its writes
//                                                   may still arrive, so it blocks barriers
//   expired   the volume's sets fence the session   (none)

package import Base

package struct HeldLease: Keyed, Coded {
    package struct Key: Comparable, Sendable {
        var session: SessionID
        var volume: VolumeID
        package static func < (left: Key, right: Key) -> Bool {
            (left.session, left.volume) < (right.session, right.volume)
        }
    }
    package let session: SessionID
    package let volume: VolumeID
    /// The highest number of a request that was granted.
    var number: UInt64 = 0
    /// The part of the allowance that no reported change has used.
    var allowance = VolumeUsage.zero
    package internal(set) var isExpired = false

    package var key: Key { Key(session: session, volume: volume) }
    /// An unlimited allowance reserves nothing.
    package var reserved: VolumeUsage {
        allowance.combined(with: .zero) { amount, _ in amount == .max ? 0 : amount }
    }

    init(session: SessionID, volume: VolumeID) { (self.session, self.volume) = (session, volume) }
    package func encode(into writer: inout ByteWriter) {
        writer.put(session, volume, number, allowance, isExpired)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(session: try reader.get(), volume: try reader.get())
        (number, allowance, isExpired) = try (reader.get(), reader.get(), reader.get())
    }
}

/// The methods that change a lease keep the reservations of the volumes up to date.
package struct LeaseTable: Sendable {
    /// The most that a grant adds to the request.
    private static let largestExtra = VolumeUsage(bytes: 1 << 30, files: 16_384)

    private(set) var held = OrderedTable<HeldLease>()
    private var holders: [VolumeID: Set<SessionID>] = [:]
    package private(set) var expiredCount = 0
    /// Removals since this process started. Waiters retry when the number changes.
    package private(set) var releases: UInt64 = 0

    package var all: some Sequence<HeldLease> { held }
    package func lease(of session: SessionID, in volume: VolumeID) -> HeldLease? {
        held[HeldLease.Key(session: session, volume: volume)]
    }
    package func leases(of session: SessionID) -> [HeldLease] {
        held.elements(from: HeldLease.Key(session: session, volume: .none))
            .prefix { $0.session == session }
    }
    /// Whether the volume has a lease, even an expired one.
    func isHeld(in volume: VolumeID) -> Bool { holders[volume] != nil }
    /// The leases in these volumes, in the order of `all`.
    func leases(in volumes: [VolumeID]) -> [HeldLease] {
        let found = volumes.flatMap { volume -> [HeldLease] in
            holders[volume, default: []].compactMap { lease(of: $0, in: volume) }
        }
        return found.sorted { $0.key < $1.key }
    }

    mutating func put(_ lease: HeldLease, _ volumes: inout VolumeTable) {
        if let old = held[lease.key] {
            unreserve(old, &volumes)
        } else {
            holders[lease.volume, default: []].insert(lease.session)
        }
        held.insert(lease)
        volumes.count(reserved: lease.reserved, in: lease.volume, &+)
        if lease.isExpired { expiredCount += 1 }
    }
    mutating func remove(_ lease: HeldLease, _ volumes: inout VolumeTable) {
        guard let old = held.remove(lease.key) else { return }
        holders[old.volume]?.remove(old.session)
        if holders[old.volume]?.isEmpty == true { holders[old.volume] = nil }
        unreserve(old, &volumes)
        releases += 1
    }
    private mutating func unreserve(_ lease: HeldLease, _ volumes: inout VolumeTable) {
        volumes.count(reserved: lease.reserved, in: lease.volume, &-)
        if lease.isExpired { expiredCount -= 1 }
    }

    /// Grants `need`, which must fit, and an eighth of the remaining room. Returns the sum.
    /// `inodeRoom` is what the volume's metadata limit leaves.
    mutating func grant(
        _ need: VolumeUsage, in volume: VolumeID, to session: SessionID, number: UInt64,
        inodeRoom: UInt64, _ volumes: inout VolumeTable
    ) -> VolumeUsage {
        var lease = lease(of: session, in: volume) ?? HeldLease(session: session, volume: volume)
        var room = volumes.room(in: volume)
        room.files = min(room.files, max(need.files, inodeRoom))
        if volumes.rewriter(of: volume) == session { room = .unlimited }
        func amount(_ part: (VolumeUsage) -> UInt64) -> UInt64 {
            if part(room) == .max { return .max }
            if part(need) == 0, part(lease.allowance) > 0 { return 0 }
            return part(need) + min(part(Self.largestExtra), (part(room) - part(need)) / 8)
        }
        let added = VolumeUsage(bytes: amount { $0.bytes }, files: amount { $0.files })
        lease.allowance = lease.allowance + added
        lease.number = max(lease.number, number)
        put(lease, &volumes)
        return added
    }

    /// Deducts growth that the session has reported from its allowance.
    mutating func spend(
        _ growth: VolumeUsage, in volume: VolumeID, by session: SessionID,
        _ volumes: inout VolumeTable
    ) {
        guard var lease = lease(of: session, in: volume), lease.reserved != .zero else { return }
        lease.allowance = lease.allowance - growth
        put(lease, &volumes)
    }

    /// Blocks the volume's barriers until the session is fenced.
    mutating func expire(_ session: SessionID, in volume: VolumeID, _ volumes: inout VolumeTable) {
        guard volume != .none else { return }
        var lease = HeldLease(session: session, volume: volume)
        lease.isExpired = true
        put(lease, &volumes)
        releases += 1
    }
}
