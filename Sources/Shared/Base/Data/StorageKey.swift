// The key from which the keys of a cell's disks derive (S17). Every server has it, so a disk works
// in any of them. A rotation of the cell key leaves it unchanged.

package struct StorageKey: Hashable, Sendable {
    package let bytes: [UInt8]

    /// Nil unless there are 32 bytes.
    package init?(bytes: [UInt8]) {
        guard bytes.count == 32 else { return nil }
        self.bytes = bytes
    }
    /// Equal cell keys yield equal storage keys, so two hosts cannot enable different ones.
    package init(fromCellKey secret: [UInt8]) {
        bytes = Digest(hmacOf: Array("martlet storage".utf8), key: secret).bytes
    }

    private func derived(_ purpose: String, _ salt: [UInt8]) -> [UInt8] {
        Digest(hmacOf: Array("martlet \(purpose)".utf8) + salt, key: bytes).bytes
    }

    /// Identifies the key without revealing it. It is never 0.
    package var fingerprint: UInt64 {
        derived("fingerprint", []).prefix(8).reduce(0) { $0 << 8 | UInt64($1) } | 1
    }

    /// The seal of a new disk. The salt must have `DiskSeal.length` random bytes.
    package func seal(salt: [UInt8]) -> DiskSeal {
        DiskSeal(salt: salt, check: derived("disk check", salt))
    }

    /// The 64 bytes of a disk's XTS key; nil if another storage key has sealed the disk.
    package func diskKey(for seal: DiskSeal) -> [UInt8]? {
        guard self.seal(salt: seal.salt) == seal else { return nil }
        return derived("disk data", seal.salt) + derived("disk tweak", seal.salt)
    }
}

/// The public part of a disk's key, which its superblock stores.
package struct DiskSeal: Hashable, Coded {
    /// The bytes of each field.
    package static let length = 32

    fileprivate let salt: [UInt8]
    fileprivate let check: [UInt8]

    package func encode(into writer: inout ByteWriter) { writer.append(salt + check) }
}

extension DiskSeal {
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            salt: Array(reader.take(Self.length)), check: Array(reader.take(Self.length)))
    }
}
