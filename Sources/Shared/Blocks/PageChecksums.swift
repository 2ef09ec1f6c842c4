// Derives the checksum of a raw payload from those of its pages, so that a writer reads it once.
//
// The CRC of A followed by B is the CRC of B, xor a linear function of A's CRC. That function
// depends only on the length of B.

import Base

extension Checksum {
    /// The image of each bit of a CRC under the linear function for one page.
    private static let pageShift: [UInt32] = [UInt8](repeating: 0, count: Limits.page)
        .withUnsafeBytes { zeros in
            (0..<32).map { (bit: UInt32) in
                Checksum(of: zeros, after: Checksum(value: 1 << bit)).value
                    ^ Checksum(of: zeros).value
            }
        }

    /// The checksum after a further `page`.
    func extended(by page: UnsafeRawBufferPointer, checksum sum: Checksum) -> Checksum {
        guard page.count == Limits.page else { return Checksum(of: page, after: self) }
        var (result, bits) = (sum.value, value)
        for shifted in Self.pageShift {
            result ^= shifted & (0 &- (bits & 1))
            bits >>= 1
        }
        return Checksum(value: result)
    }
}
