// Collects a checkpoint's manifest from its file. A large manifest takes several reads.

import Base

struct ManifestReader: Sendable {
    private static let readSize = CheckpointManifest.stride

    private var header: CheckpointManifest.Header?
    private var content: [UInt8] = []
    /// The part of the file to read next.
    private(set) var next = (offset: 0, length: Self.readSize)
    /// Whether the file begins with zeros, which means that its first checkpoint was not finished.
    private(set) var isBlank = false

    /// Takes the result of reading `next`. Returns nil if another read must follow.
    mutating func add(_ bytes: [UInt8], _ identity: SegmentIdentity) throws(DecodeError)
        -> CheckpointManifest?
    {
        let header: CheckpointManifest.Header
        if let known = self.header {
            header = known
            content += bytes
        } else {
            isBlank = !bytes.isEmpty && bytes.allSatisfy { $0 == 0 }
            header = try .init(decoding: bytes, identity)
            self.header = header
            content += bytes.dropFirst(header.offset).prefix(header.length)
        }
        let missing = header.length - content.count
        // A short read means that the rest is missing.
        guard header.offset >= Self.readSize, missing > 0, bytes.count == Self.readSize else {
            return try CheckpointManifest(header, content: content[...])
        }
        next = (header.offset + content.count, min(Self.readSize, missing))
        return nil
    }
}
