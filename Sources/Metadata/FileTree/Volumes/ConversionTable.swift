// The running creations and removals of volumes, and the inodes that they have yet to visit.
//
// Invariant: a conversion that began under log format 3 is the only one in the table.

package import Base

package struct Conversion: Keyed, Coded {
    package enum Phase: UInt8, CaseIterable, Coded {
        case walking = 1
        case checking, refreshing
    }
    package let volume: VolumeID
    let from: VolumeID
    let to: VolumeID
    package let number: UInt32
    package internal(set) var phase = Phase.walking
    /// The directory that is being scanned and its next cookie. An exclusive conversion later
    /// stores the next inode to check here.
    var current: InodeID?
    var cookie: UInt64 = 0
    /// The number of relabelled inodes.
    package internal(set) var visited: UInt64 = 0
    /// The sessions that have not refreshed, in ascending order.
    package internal(set) var awaited: [SessionID] = []
    /// The conversion follows the rules of log format 3: it runs alone, checks all hard links of
    /// the cell, and waits for every session. The kind of its checkpoint item records this.
    package internal(set) var isExclusive = false

    init(volume: VolumeID, from: VolumeID, to: VolumeID, number: UInt32) {
        (self.volume, self.from, self.to, self.number) = (volume, from, to, number)
    }
    package var key: VolumeID { volume }
    package var isRemoval: Bool { from == volume }
    /// The enclosing volume.
    var parent: VolumeID { isRemoval ? to : from }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, from, to, number, phase, current, cookie, visited, awaited)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            volume: reader.get(), from: reader.get(), to: reader.get(), number: reader.get())
        (phase, current, cookie) = try (reader.get(), reader.get(), reader.get())
        (visited, awaited) = try (reader.get(), reader.get())
    }
}

package struct ConversionTable: Sendable {
    /// A directory to walk, or a file whose links must be checked.
    struct Visit: Keyed, Comparable, Coded {
        var volume: VolumeID
        var phase: Conversion.Phase
        var inode: InodeID
        var key: Self { self }

        init(_ volume: VolumeID, _ phase: Conversion.Phase, _ inode: InodeID) {
            (self.volume, self.phase, self.inode) = (volume, phase, inode)
        }
        static func < (left: Self, right: Self) -> Bool {
            (left.volume, left.phase.rawValue, left.inode)
                < (right.volume, right.phase.rawValue, right.inode)
        }
        func encode(into writer: inout ByteWriter) { writer.put(volume, phase, inode) }
        init(from reader: inout ByteReader) throws(DecodeError) {
            try self.init(reader.get(), reader.get(), reader.get())
        }
    }
    /// The hard link that cancelled the creation of a volume at a directory.
    struct Conflict: Coded {
        var root: InodeID
        var link: [UInt8]

        init(root: InodeID, link: [UInt8]) { (self.root, self.link) = (root, link) }
        func encode(into writer: inout ByteWriter) { writer.put(root, link) }
        init(from reader: inout ByteReader) throws(DecodeError) {
            try self.init(root: reader.get(), link: reader.get())
        }
    }
    private static let keptConflicts = 256

    package internal(set) var running = OrderedTable<Conversion>()
    var visits = OrderedTable<Visit>()
    /// Oldest first.
    private(set) var conflicts: [Conflict] = []

    package var isEmpty: Bool { running.isEmpty }
    package subscript(volume: VolumeID) -> Conversion? { running[volume] }
    var exclusive: Conversion? { running.last.flatMap { $0.isExclusive ? $0 : nil } }

    /// The conversions that wait for a session to look up its open files again.
    package func awaiting(_ session: SessionID) -> [Conversion] {
        running.filter { $0.awaited.contains(session) }
    }

    // MARK: Walks

    /// The next visit of the conversion's present phase.
    func nextVisit(of state: Conversion) -> Visit? {
        let end = Visit(state.volume, state.phase, InodeID(rawValue: .max))
        return visits.elements(below: end, limit: 1).first {
            $0.volume == state.volume && $0.phase == state.phase
        }
    }
    func nextDirectory(of state: Conversion) -> InodeID? {
        state.phase == .walking ? state.current ?? nextVisit(of: state)?.inode : nil
    }
    func isNext(_ directory: InodeID) -> Bool {
        running.contains { nextDirectory(of: $0) == directory }
    }
    /// Whether a walk has relabelled the directory, but not all of its entries.
    func isScanning(_ directory: InodeID) -> Bool {
        running.contains { $0.phase == .walking && $0.current == directory }
    }

    /// Whether two different labels may yet turn out to be the same.
    func joins(_ one: VolumeID, _ other: VolumeID) -> Bool {
        func outer(_ label: VolumeID) -> VolumeID {
            guard let state = running[label], state.phase != .refreshing else { return label }
            return state.parent
        }
        return outer(one) == outer(other)
    }

    // MARK: Conflicts

    package func conflict(at root: InodeID) -> [UInt8]? { conflicts.last { $0.root == root }?.link }
    mutating func add(_ conflict: Conflict) {
        conflicts.append(conflict)
        if conflicts.count > Self.keptConflicts { conflicts.removeFirst() }
    }
    mutating func forgetConflict(at root: InodeID) { conflicts.removeAll { $0.root == root } }
}
