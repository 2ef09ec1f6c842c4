// Orphans: inodes that have no link and exist only while a session holds them open (K13). A session
// with a client key also holds an open file whose remaining links are outside the key's tree.

package import Base

/// A session and an inode that it holds open, has locked, or has reserved.
struct Holding: Keyed, Comparable, Sendable {
    var session: SessionID
    var inode: InodeID
    var key: Holding { self }
    static func < (left: Holding, right: Holding) -> Bool {
        left.session != right.session ? left.session < right.session : left.inode < right.inode
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(session)
        writer.write(inode)
    }
}

extension OrderedTable where Element == Holding {
    /// The first `limit` inodes of a session, in ascending order.
    func inodes(of session: SessionID, limit: Int = .max) -> [InodeID] {
        var found: [InodeID] = []
        for holding in elements(from: Holding(session: session, inode: InodeID(rawValue: 0))) {
            guard holding.session == session, found.count < limit else { break }
            found.append(holding.inode)
        }
        return found
    }
}

extension FileTree {
    /// The number and the size of the first `limit` orphans that a session holds, and whether one
    /// of them is in a volume.
    package func orphanUsage(of session: SessionID, limit: Int)
        -> (files: Int, bytes: UInt64, isInVolume: Bool)
    {
        let held = orphans.inodes(heldBy: session, limit: limit).compactMap { inodes.find($0) }
        let records = held.map { inodes[$0] }
        return (
            records.count, records.reduce(0) { $0 + $1.size },
            records.contains { $0.volume != .none }
        )
    }
}

package struct OrphanTable: Sendable {
    private struct Orphan: Keyed, Sendable {
        var key: InodeID
        /// At least 1.
        var holders: UInt32
    }
    private var orphans = OrderedTable<Orphan>()
    private(set) var holdings = OrderedTable<Holding>()

    package var isEmpty: Bool { orphans.isEmpty }

    /// The first `limit` orphans that a session holds, in ascending order.
    package func inodes(heldBy session: SessionID, limit: Int) -> [InodeID] {
        holdings.inodes(of: session, limit: limit)
    }
    package func isHeld(_ inode: InodeID, by session: SessionID) -> Bool {
        holdings.contains(Holding(session: session, inode: inode))
    }
    func holderCount(of inode: InodeID) -> UInt32 { orphans[inode]?.holders ?? 0 }

    mutating func hold(_ inode: InodeID, by session: SessionID) {
        guard !isHeld(inode, by: session) else { return }
        holdings.insert(Holding(session: session, inode: inode))
        orphans.insert(Orphan(key: inode, holders: holderCount(of: inode) + 1))
    }

    /// Returns true if the session was the last holder.
    @discardableResult mutating func release(_ inode: InodeID, by session: SessionID) -> Bool {
        guard holdings.remove(Holding(session: session, inode: inode)) != nil else { return false }
        orphans.update(inode) { $0.holders -= 1 }
        guard holderCount(of: inode) == 0 else { return false }
        orphans.remove(inode)
        return true
    }

    /// Removes all holders of an orphan that has been linked into a directory.
    mutating func remove(_ inode: InodeID) {
        var start = Holding(session: SessionID(rawValue: 0), inode: InodeID(rawValue: 0))
        while let session = holdings.elements(from: start).first(where: { _ in true })?.session,
            !release(inode, by: session), session.rawValue < .max
        {
            start.session = SessionID(rawValue: session.rawValue + 1)
        }
    }
}
