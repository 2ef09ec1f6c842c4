// The first block of a checkpoint file (FORMATS.md). It lists the checkpoint's blocks and the log
// position of the replay. It is written last: a checkpoint is valid if its manifest is intact and
// every block has the hash in the plan. The content of a *large* manifest does not fit the first
// block, and follows the last block of the plan instead.

package import Base

package struct CheckpointManifest: Hashable, Sendable {
    package let plan: CheckpointPlan
    package let planBytes: [UInt8]
    /// The slot and the hash of the plan.
    package let mark: CheckpointMark
    /// The state of the log's user before the replayed records; opaque, at most `noteBound` bytes.
    package var note: [UInt8]
    /// Where a start from this checkpoint begins to read the log.
    package var start: LogStart

    /// The space reserved for the manifest. Block n of the plan starts at (n + 1) * `stride`.
    static let stride = 1 << 20
    private static let noteBound = 1_024
    private static let smallSegmentBound = 4_096

    package init(plan: CheckpointPlan, note: [UInt8], start: LogStart) {
        self.plan = plan
        planBytes = plan.bytes
        mark = CheckpointMark(slot: plan.slot, root: ShortHash(of: planBytes))
        self.note = note
        self.start = start
    }

    private var content: [UInt8] {
        var content = ByteWriter(capacity: 1_024 + planBytes.count)
        content.writeBytes(planBytes)
        content.writeBytes(note)
        content.write(start.position.generation)
        content.write(start.position.offset)
        content.write(start.position.number)
        content.writeList(start.segments) {
            $0.write($1.number)
            $0.write($1.generation)
        }
        return content.bytes
    }

    /// The start of the file, padded to whole pages, and the bytes that follow the last block. A
    /// manifest with at most `smallBound` blocks has the form of earlier releases, if it fits.
    func encode(_ identity: SegmentIdentity, smallBound: Int) -> (head: [UInt8], tail: [UInt8]) {
        let content = content
        let isLarge =
            plan.blocks.count > smallBound || start.segments.count > Self.smallSegmentBound
            || Header.size + content.count > Self.stride
        var writer = ByteWriter(capacity: Limits.groupAlignment)
        writer.write(Header.magic)
        writer.write(isLarge ? Header.largeVersion : Header.smallVersion)
        writer.write(0 as UInt16)
        writer.write(identity.cell)
        writer.write(identity.disk)
        writer.write(plan.slot)
        writer.write(UInt32(content.count))
        writer.write(Checksum(of: content).value)
        writer.write(UInt32(isLarge ? plan.blocks.count : 0))
        writer.appendZeros(Header.size - 4 - writer.count)
        writer.write(Checksum(of: writer.bytes).value)
        if !isLarge { writer.append(content) }
        writer.pad(to: Limits.groupAlignment)
        return (writer.bytes, isLarge ? content : [])
    }

    init(_ header: Header, content: ArraySlice<UInt8>) throws(DecodeError) {
        guard content.count == header.length else { throw .truncated }
        guard Checksum(of: content) == header.checksum else { throw .checksum("checkpoint") }
        var items = ByteReader(content)
        let plan = try CheckpointPlan(decoding: items.readBytes(bound: CheckpointPlan.byteBound))
        let note = try items.readArray(bound: Self.noteBound)
        let position = LogPosition(
            generation: try items.read(), offset: try items.read(), number: try items.read())
        let segments = try items.readList(bound: items.remaining) { (reader) throws(DecodeError) in
            LogSegment(number: try reader.read(), generation: try reader.read())
        }
        try items.finish()
        guard plan.slot == header.slot else {
            throw .invalid(field: "slot", value: header.slot.rawValue)
        }
        self.init(plan: plan, note: note, start: LogStart(position: position, segments: segments))
    }

    /// The first bytes of a file, which locate and protect the manifest's content.
    struct Header: Hashable, Sendable {
        fileprivate static let magic: UInt32 = 0x4E53_4C4D  // MLSN
        fileprivate static let smallVersion: UInt16 = 1
        fileprivate static let largeVersion: UInt16 = 2
        fileprivate static let size = 64

        fileprivate let slot: Slot
        fileprivate let checksum: Checksum
        /// The position of the content in the file.
        let offset: Int
        let length: Int

        /// Throws `checksum` for a damaged or foreign header, and `version` for another release's.
        init(decoding bytes: [UInt8], _ identity: SegmentIdentity) throws(DecodeError) {
            var version = ByteReader(bytes.dropFirst(4))
            let isLarge = try version.read(UInt16.self) == Self.largeVersion
            var reader = try openHeader(
                bytes.prefix(Self.size), "checkpoint", size: Self.size, magic: Self.magic,
                version: isLarge ? Self.largeVersion : Self.smallVersion)
            _ = try reader.read(UInt16.self)
            let (cell, disk) = (try reader.read(UInt64.self), try reader.read(DiskID.self))
            guard cell == identity.cell, disk == identity.disk else {
                throw .checksum("checkpoint")
            }
            slot = try reader.read()
            length = try reader.readCount(bound: 2 * CheckpointPlan.byteBound)
            checksum = Checksum(value: try reader.read())
            let blocks = try reader.readCount(bound: CheckpointPlan.blockBound)
            offset = isLarge ? (blocks + 1) * CheckpointManifest.stride : Self.size
        }
    }
}
