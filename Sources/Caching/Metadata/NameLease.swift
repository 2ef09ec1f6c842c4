// A client's name lease of one directory (K27): its permissions, some subdirectories, and some
// names that are absent. The directory's times, size and link count are not covered.

package import Base

package struct NameLease: Sendable {
    /// A subdirectory is looked up again after this time. The query can bring a lease of the whole
    /// directory, if that has become quiet.
    private static let refresh = Interval.seconds(1)
    /// The kernel cannot cache leased permissions, so each path walk costs a FUSE request. Above
    /// this rate, one query for each of the kernel's ticks is cheaper.
    private static let burst = (uses: 24, time: Interval.milliseconds(8))

    package private(set) var attributes: Attributes
    private var children: [[UInt8]: (inode: InodeID, granted: Instant)] = [:]
    var absent: Set<[UInt8]>
    var used: Instant
    private var window = (start: Instant.zero, uses: 0)
    private var bypassedUntil = Instant.zero

    package init(
        _ attributes: Attributes, child: (name: [UInt8], inode: InodeID)? = nil,
        absent: [[UInt8]] = [], now: Instant
    ) {
        (self.attributes, self.absent, used) = (attributes, Set(absent), now)
        if let child { children[child.name] = (child.inode, now) }
    }

    mutating func merge(_ new: NameLease) {
        if new.attributes.changed >= attributes.changed { attributes = new.attributes }
        children.merge(new.children) { $1 }
        absent.formUnion(new.absent)
        used = new.used
    }
    mutating func remove(_ name: [UInt8]) {
        children[name] = nil
        absent.remove(name)
    }
    func covers(_ name: [UInt8]) -> Bool { children[name] != nil || absent.contains(name) }
    func child(_ name: [UInt8]) -> InodeID? { children[name]?.inode }

    package func isAbsent(_ name: [UInt8]) -> Bool { absent.contains(name) }
    /// The subdirectory of this name, unless a path walk should query it.
    package func subdirectory(_ name: [UInt8], now: Instant) -> InodeID? {
        guard now >= bypassedUntil, let child = children[name], now - child.granted < Self.refresh
        else { return nil }
        return child.inode
    }
    /// The attributes for a permission check, unless it should query them. The kernel would follow
    /// each check of a directory that has an ACL with a query for the ACL.
    package mutating func permissions(now: Instant) -> Attributes? {
        guard now >= bypassedUntil, !attributes.flags.contains(.accessList) else { return nil }
        if now - window.start > Self.burst.time { window = (now, 0) }
        window.uses += 1
        if window.uses >= Self.burst.uses { bypassedUntil = now + Self.refresh }
        return attributes
    }
}
