// The size, MD5 and optional checksum of the content of one object or part.

package struct ContentChecksum: Hashable, Sendable {
    package var algorithm: ChecksumAlgorithm
    package var value: [UInt8]

    package init(_ algorithm: ChecksumAlgorithm, _ value: [UInt8]) {
        (self.algorithm, self.value) = (algorithm, value)
    }
    package var header: HTTPField { HTTPField(algorithm.header, value.base64) }
}

package struct ContentDigests: Hashable, Sendable {
    package var size: UInt64
    package var md5: [UInt8]
    package var checksum: ContentChecksum?

    package init(size: UInt64, md5: [UInt8], checksum: ContentChecksum? = nil) {
        (self.size, self.md5, self.checksum) = (size, md5, checksum)
    }
}

package struct ContentDigester: ~Copyable {
    package private(set) var size: UInt64 = 0
    private var md5 = ContentHasher(.md5)
    private var checksum: ContentHasher?

    package init(_ algorithm: ChecksumAlgorithm?) {
        if let algorithm { checksum = ContentHasher(algorithm) }
    }

    package mutating func update(_ bytes: UnsafeRawBufferPointer) {
        size += UInt64(bytes.count)
        md5.update(bytes)
        checksum?.update(bytes)
    }

    /// The digester must not be used afterwards.
    package mutating func finish() -> ContentDigests {
        var digests = ContentDigests(size: size, md5: md5.finish())
        if let algorithm = checksum?.algorithm, let value = checksum?.finish() {
            digests.checksum = ContentChecksum(algorithm, value)
        }
        return digests
    }
}
