// A range of a file and the checksum of its content, for verifying a copy.

import Base

struct ChecksummedRange: Equatable {
    let offset: UInt64
    private(set) var length: UInt64 = 0
    private var checksum: Checksum?

    init(at offset: UInt64) { self.offset = offset }

    var end: UInt64 { offset + length }

    mutating func append(_ bytes: UnsafeRawBufferPointer) {
        checksum = Checksum(of: bytes, after: checksum)
        length += UInt64(bytes.count)
    }
}
