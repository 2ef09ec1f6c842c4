// Identifiers. Each has its own type, so that no bare integer crosses a module boundary.
// Invariant: an identity is never reused (S8).

/// An identifier that consists of one unsigned integer.
package protocol Identifier: RawRepresentable, Hashable, Comparable, Coded, CustomStringConvertible
where RawValue: FixedWidthInteger & UnsignedInteger & Sendable {
    /// Every raw value is valid.
    init(rawValue: RawValue)
}

extension Identifier {
    @inlinable package static func < (left: Self, right: Self) -> Bool {
        left.rawValue < right.rawValue
    }
    /// Replaces SipHash in `Dictionary` and `Set`, which took 4 % of a mount's CPU time. The
    /// table's random seed still keeps collisions unpredictable.
    @inlinable package func _rawHashValue(seed: Int) -> Int {
        let key = UInt64(truncatingIfNeeded: rawValue) ^ UInt64(truncatingIfNeeded: seed)
        let (high, low) = key.multipliedFullWidth(by: 0x9E37_79B9_7F4A_7C15)
        return Int(truncatingIfNeeded: high ^ low)
    }
    package var description: String { String(rawValue) }
}

/// Identifies a cell: 128 random bits, chosen by `init` or `up`.
package struct CellID: Hashable, Sendable, CustomStringConvertible {
    package let high: UInt64
    package let low: UInt64
    package init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }
    /// Reads 32 hexadecimal digits; nil for anything else.
    package init?(hexadecimal text: some StringProtocol) {
        guard text.utf8.count == 32, let high = UInt64(text.prefix(16), radix: 16),
            let low = UInt64(text.suffix(16), radix: 16)
        else { return nil }
        self.init(high: high, low: low)
    }
    /// 32 lower-case hexadecimal digits.
    package var description: String {
        let digits = [high, low].map { value in
            let text = String(value, radix: 16)
            return String(repeating: "0", count: 16 - text.count) + text
        }
        return digits.joined()
    }
}

/// Identifies a master within its cell. The operator chooses it, from 1 to 65,535.
package struct MasterID: Identifier {
    package let rawValue: UInt16
    package init(rawValue: UInt16) { self.rawValue = rawValue }
}

/// Identifies the endpoint that serves one disk of a chunk server. Each disk has its own event
/// loop, address and ID (decision 0005). The lower 58 bits identify the process. They are chosen at
/// random at its first start, and kept in its folder. The upper six bits distinguish its disks.
package struct ServerID: Identifier {
    /// The maximum number of disks of one process.
    package static let disks = 64
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }

    /// The failure domain: it is equal for all disks of one process.
    package var unit: UInt64 { rawValue & (1 << 58 - 1) }
    /// The ID of another disk of the process. `self` must be the ID of its first disk.
    package func disk(_ number: Int) -> ServerID {
        precondition((0..<Self.disks).contains(number), "a server has 64 disks at most")
        return ServerID(rawValue: rawValue ^ UInt64(number) << 58)
    }
    /// The inverse of `disk(_:)`; nil if `other` belongs to another process.
    package func number(of other: ServerID) -> Int? {
        unit == other.unit ? Int((rawValue ^ other.rawValue) >> 58) : nil
    }
}

/// Identifies a disk of a chunk server or of a master. It is random, and stored in the superblock.
/// The members of a replica set are disks.
package struct DiskID: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
}

/// Identifies one run of a disk, from a start to a stop (C10). The upper bits count the starts, and
/// the lower 16 bits differ from run to run. These distinguish a disk from an old image of it, even
/// if both were started equally often (S8).
package struct Incarnation: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }

    /// The number of starts. It is 0 for the plain counter that an earlier release wrote.
    private var starts: UInt64 { rawValue >> 16 }
    /// The next incarnation. `salt` must differ from that of other runs.
    package func next(salt: UInt64) -> Incarnation {
        Incarnation(rawValue: (starts + 1) << 16 | salt & 0xFFFF)
    }
    /// Whether this is a later run than `other` of the same disk.
    package func follows(_ other: Incarnation) -> Bool {
        self > other && (starts > other.starts || starts == 0)
    }
}

/// A replica set: one primary and its backups for up to 4 GiB of stored data.
package struct SetID: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    package static let none = SetID(rawValue: 0)
}

/// The configuration number of a replica set. Only the masters' log raises it (C1).
package struct Epoch: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    /// Before the first configuration.
    package static let none = Epoch(rawValue: 0)
    package var next: Epoch { Epoch(rawValue: rawValue + 1) }
}

/// The number of a record in its replica set. Records are numbered consecutively from 1 (C4).
package struct RecordNumber: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    /// Before the first record.
    package static let none = RecordNumber(rawValue: 0)
    package var next: RecordNumber { RecordNumber(rawValue: rawValue + 1) }
}

/// An inode number: a generation of 24 bits above a slot of 40 bits. It is never reused. The root
/// has slot 1.
package struct InodeID: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    /// Joins a slot (below 2^40) and its generation (below 2^24).
    package init(slot: UInt64, generation: UInt32) {
        precondition(slot < 1 << 40 && generation < 1 << 24, "inode id out of range")
        rawValue = UInt64(generation) << 40 | slot
    }
    /// The index in the inode table.
    package var slot: UInt64 { rawValue & (1 << 40 - 1) }
    /// How many inodes had this slot before.
    package var generation: UInt32 { UInt32(rawValue >> 40) }
    package static let root = InodeID(slot: 1, generation: 0)
}

/// Identifies 64 MiB of one file.
package struct ChunkID: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let inode: InodeID
    /// The chunk's position in the file, from 0.
    package let index: UInt32
    /// Distinguishes successive chunks at one position, as after a truncation and a new write.
    package let version: UInt32
    package init(inode: InodeID, index: UInt32, version: UInt32) {
        self.inode = inode
        self.index = index
        self.version = version
    }
    package static func < (left: ChunkID, right: ChunkID) -> Bool {
        (left.inode, left.index, left.version) < (right.inode, right.index, right.version)
    }
    /// `INODE/INDEX.VERSION`
    package var description: String { "\(inode)/\(index).\(version)" }
}

/// A client's session, registered through the log (M12).
package struct SessionID: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    /// Read-only requests need no session.
    package static let none = SessionID(rawValue: 0)
}

/// The number of one request of a session; a retry keeps its number (M12, C15).
package struct RequestNumber: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    package var next: RequestNumber { RequestNumber(rawValue: rawValue + 1) }
}

/// A position in the Paxos log. Entries are numbered consecutively from 1.
package struct Slot: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    /// Before the first entry.
    package static let none = Slot(rawValue: 0)
    package var next: Slot { Slot(rawValue: rawValue + 1) }
}

/// The number of a record in the log of one disk. It counts from 1, and is never reused.
package struct LogNumber: Identifier {
    package let rawValue: UInt64
    package init(rawValue: UInt64) { self.rawValue = rawValue }
    /// Before the first record.
    package static let none = LogNumber(rawValue: 0)
    package var next: LogNumber { LogNumber(rawValue: rawValue + 1) }
}
