// The checksum algorithms of S3. All but CRC-64/NVME come from libraries.

import Base
import CCrypto
import CISAL
import CXXHash

/// The raw value is stored in the records of objects.
package enum ChecksumAlgorithm: UInt8, Sendable, CaseIterable {
    case crc32 = 1
    case crc32c, crc64nvme, sha1, sha256, sha512, md5, xxhash64, xxhash3, xxhash128

    /// The name in the API, and the length of a value.
    private var facts: (name: String, length: Int) {
        switch self {
        case .crc32: ("CRC32", 4)
        case .crc32c: ("CRC32C", 4)
        case .crc64nvme: ("CRC64NVME", 8)
        case .sha1: ("SHA1", 20)
        case .sha256: ("SHA256", 32)
        case .sha512: ("SHA512", 64)
        case .md5: ("MD5", 16)
        case .xxhash64: ("XXHASH64", 8)
        case .xxhash3: ("XXHASH3", 8)
        case .xxhash128: ("XXHASH128", 16)
        }
    }
    package var name: String { facts.name }
    package var length: Int { facts.length }
    package var header: String { "x-amz-checksum-" + name.lowercased() }
    package var element: String { "Checksum" + name }

    package init?(name: String) {
        let name = name.uppercased()
        guard let found = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = found
    }
    init?(header: String) {
        guard let name = header.after("x-amz-checksum-") else { return nil }
        self.init(name: name)
    }

    /// The algorithm that a header names as its value; nil without that header.
    package static func named(by header: String, of request: S3Request) throws(S3Error) -> Self? {
        guard let name = request[header] else { return nil }
        guard let algorithm = Self(name: name) else {
            let names = allCases.map(\.name).joined(separator: ", ")
            throw S3Error(.invalidRequest, "\(header) must be one of \(names).")
        }
        return algorithm
    }

    /// The reflected polynomial of a CRC.
    var polynomial: UInt64? {
        switch self {
        case .crc32: 0xEDB8_8320
        case .crc32c: 0x82F6_3B78
        case .crc64nvme: CRC64.polynomial
        default: nil
        }
    }

    package func hash(_ bytes: [UInt8]) -> [UInt8] {
        var hasher = ContentHasher(self)
        bytes.withUnsafeBytes { hasher.update($0) }
        return hasher.finish()
    }

    /// The CRC of the concatenation of pieces with these CRCs and sizes; nil unless this is a CRC.
    package func combine(_ pieces: [(value: [UInt8], size: UInt64)]) -> [UInt8]? {
        guard let polynomial else { return nil }
        let one: UInt64 = 1 << (8 * length - 1)
        /// The product of two polynomials, modulo the generator.
        func multiply(_ left: UInt64, _ right: UInt64) -> UInt64 {
            var (product, term) = (0 as UInt64, right)
            for bit in 0..<8 * length {
                if left & (one >> bit) != 0 { product ^= term }
                term = term >> 1 ^ (term & 1) * polynomial
            }
            return product
        }
        // Appending n bytes multiplies a CRC by x to the power of 8n.
        var shifts: [UInt64: UInt64] = [:]
        func shift(_ size: UInt64) -> UInt64 {
            if let known = shifts[size] { return known }
            var (power, square) = (one, one >> 8)
            for bit in 0..<64 - size.leadingZeroBitCount {
                if size >> bit & 1 != 0 { power = multiply(power, square) }
                square = multiply(square, square)
            }
            shifts[size] = power
            return power
        }
        let sum = pieces.reduce(0 as UInt64) { sum, piece in
            multiply(sum, shift(piece.size)) ^ piece.value.reduce(0) { $0 << 8 | UInt64($1) }
        }
        return bigEndian(sum, length: length)
    }
}

private func bigEndian(_ value: UInt64, length: Int = 8) -> [UInt8] {
    (0..<length).reversed().map { UInt8(truncatingIfNeeded: value >> (8 * $0)) }
}

/// Computes one checksum of bytes that arrive in pieces.
package struct ContentHasher: ~Copyable {
    /// OpenSSL 3 looks an algorithm up at each use, unless it was fetched. The objects are
    /// immutable.
    private nonisolated(unsafe) static let digests = (
        md5: EVP_MD_fetch(nil, "MD5", nil), sha1: EVP_MD_fetch(nil, "SHA1", nil),
        sha256: EVP_MD_fetch(nil, "SHA256", nil), sha512: EVP_MD_fetch(nil, "SHA512", nil)
    )

    package let algorithm: ChecksumAlgorithm
    private var crc: UInt64 = 0
    private let context: OpaquePointer?

    package init(_ algorithm: ChecksumAlgorithm) {
        func start(_ digest: OpaquePointer?) -> OpaquePointer? {
            let context = EVP_MD_CTX_new()
            let isStarted = EVP_DigestInit_ex(context, digest, nil) == 1
            precondition(isStarted, "libcrypto does not provide \(algorithm.name)")
            return context
        }
        self.algorithm = algorithm
        switch algorithm {
        case .crc32, .crc32c, .crc64nvme: context = nil
        case .md5: context = start(Self.digests.md5)
        case .sha1: context = start(Self.digests.sha1)
        case .sha256: context = start(Self.digests.sha256)
        case .sha512: context = start(Self.digests.sha512)
        case .xxhash64:
            context = XXH64_createState()
            XXH64_reset(context, 0)
        case .xxhash3, .xxhash128:
            // Both lengths use the same state.
            context = XXH3_createState()
            XXH3_64bits_reset(context)
        }
    }

    deinit {
        switch algorithm {
        case .crc32, .crc32c, .crc64nvme: break
        case .md5, .sha1, .sha256, .sha512: EVP_MD_CTX_free(context)
        case .xxhash64: XXH64_freeState(context)
        case .xxhash3, .xxhash128: XXH3_freeState(context)
        }
    }

    package mutating func update(_ bytes: UnsafeRawBufferPointer) {
        guard let start = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
        switch algorithm {
        case .crc32: crc = UInt64(crc32_gzip_refl(UInt32(crc), start, UInt64(bytes.count)))
        case .crc32c: crc = UInt64(Checksum(of: bytes, after: Checksum(value: UInt32(crc))).value)
        case .crc64nvme: crc = CRC64.update(crc, with: bytes)
        case .md5, .sha1, .sha256, .sha512: EVP_DigestUpdate(context, start, bytes.count)
        case .xxhash64: XXH64_update(context, start, bytes.count)
        case .xxhash3, .xxhash128: XXH3_64bits_update(context, start, bytes.count)
        }
    }

    /// The checksum, in big-endian order. The hasher must not be used afterwards.
    package mutating func finish() -> [UInt8] {
        switch algorithm {
        case .crc32, .crc32c, .crc64nvme: return bigEndian(crc, length: algorithm.length)
        case .md5, .sha1, .sha256, .sha512:
            var value = [UInt8](repeating: 0, count: algorithm.length)
            EVP_DigestFinal_ex(context, &value, nil)
            return value
        case .xxhash64: return bigEndian(XXH64_digest(context))
        case .xxhash3: return bigEndian(XXH3_64bits_digest(context))
        case .xxhash128:
            let value = XXH3_128bits_digest(context)
            return bigEndian(value.high64) + bigEndian(value.low64)
        }
    }

    /// Compares in constant time.
    static func isHMACSHA1(_ claimed: [UInt8], of text: [UInt8], key: [UInt8]) -> Bool {
        var value = [UInt8](repeating: 0, count: ChecksumAlgorithm.sha1.length)
        return HMAC(digests.sha1, key, Int32(key.count), text, text.count, &value, nil) != nil
            && claimed.count == value.count && CRYPTO_memcmp(claimed, value, value.count) == 0
    }
}

/// CRC-64/NVME, eight bytes at a time. ISA-L 2.30 lacks it.
private enum CRC64 {
    static let polynomial: UInt64 = 0x9A6C_9329_AC4B_C9B5

    /// Row n has the remainder of each byte when n zero bytes follow it.
    private static let table: [UInt64] = (0..<8 * 256).map { (index: Int) -> UInt64 in
        let steps: Int = 8 * (index / 256 + 1)
        var value = UInt64(index % 256)
        for _ in 0..<steps { value = value & 1 == 0 ? value >> 1 : value >> 1 ^ polynomial }
        return value
    }

    static func update(_ previous: UInt64, with bytes: UnsafeRawBufferPointer) -> UInt64 {
        table.withUnsafeBufferPointer { table in
            var crc = ~previous
            let whole = bytes.count & ~7
            for offset in stride(from: 0, to: whole, by: 8) {
                let word = bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
                let mixed = crc ^ UInt64(littleEndian: word)
                crc = 0
                for place in 0..<8 {
                    crc ^= table[(7 &- place) &* 256 &+ Int(mixed &>> (8 &* place) & 255)]
                }
            }
            for byte in bytes[whole...] { crc = crc >> 8 ^ table[Int((crc ^ UInt64(byte)) & 255)] }
            return ~crc
        }
    }
}
