// Writes the groups of the log, and opens and creates their segments.
// Invariants:
//  1. A group lies in one segment and is one durable write; its last page is never rewritten.
//  2. A fresh segment's header page goes out in one write with its first group.
//  3. A segment is written again only after `release`, under a new generation.

import Base

extension SegmentLog {
    /// Smaller payloads are copied into the header buffer, so that the write has fewer pieces.
    static var inlinePayload: Int { 4 << 10 }

    /// Whether a group and the footer, with `headers` more bytes, fit into the open segment.
    func hasRoom(for length: Int, headers: Int) -> Bool {
        guard let open, let size = superblock?.segmentSize else { return false }
        return open.offset + length + (footer?.length(with: headers) ?? 0) <= size
    }

    /// Switches to a free segment if the group does not fit. Without a free segment, the group
    /// waits until one is created or, on a full disk, until a checkpoint frees one.
    mutating func makeRoom(for length: Int, headers: Int, _ now: Instant) -> [LogOutput] {
        if hasRoom(for: length, headers: headers) { return [] }
        let previous = position
        if let file = files.lowestFree {
            guard let superblock else { preconditionFailure("a log without identity") }
            let outputs = closeSegment()
            footer = configuration.hasFooters ? FooterBuilder() : nil
            segmentsThisRun += 1
            note(begun: now)
            let generation = superblock.incarnation.rawValue << 24 | segmentsThisRun
            let isNew = files.open(LogSegment(number: file, generation: generation))
            open = OpenSegment(
                file: file,
                identity: SegmentIdentity(
                    cell: superblock.cell, disk: superblock.disk, generation: generation),
                link: SegmentLink(first: queue.first?.number ?? nextNumber, previous: previous),
                offset: SegmentHeader.pageSize, isFresh: true,
                written: isNew ? 0 : .max)
            return outputs
        }
        if files.isCreating || files.removing > 0 { return [] }
        if files.count < segmentLimit { return [createSegment()] }
        return configuration.waitsForRoom ? [] : fail(.full)
    }

    /// Creates the next segment before it is needed, and those that `wanted` requires. After
    /// ENOSPC, it retries periodically.
    mutating func createAhead(_ now: Instant) -> [LogOutput] {
        guard canGrow, !files.isCreating else { return [] }
        let isWanted = isHalfFull && files.unused == 0 || open != nil && files.count < wanted
        let isDue = retryAt.map { $0 <= now } ?? isWanted
        return isDue ? [createSegment()] : []
    }

    private mutating func createSegment() -> LogOutput {
        guard let size = superblock?.segmentSize else { preconditionFailure("no identity") }
        let number = files.beginCreating(size: size)
        return .disk(
            .create(issue(.createSegment(file: number)), .segment(number), size: size))
    }

    mutating func segmentCreated(
        _ number: UInt32, _ result: DiskResult, _ now: Instant
    ) -> [LogOutput] {
        switch result {
        case .done, .bytes:
            files.endCreating(number, exists: true)
            retryAt = nil
        case .failed(.noSpace):
            // Others have filled the file system. The log continues with its existing segments
            // (C20).
            files.endCreating(number, exists: false)
            retryAt = now + Self.retryPause
        case .failed(let why): return fail(.disk(.segment(number), why))
        }
        return []
    }

    /// Builds the write of a group from the first `count` queued records. `start` is the offset of
    /// the records in the group, and `length` is the size of the group.
    mutating func writeGroup(count: Int, start: Int, length: Int) -> DiskEffect {
        guard let segment = open else { preconditionFailure("no open segment") }
        let first = queue.first?.number ?? nextNumber
        var writer = ByteWriter(capacity: start + count * 640 + SegmentHeader.pageSize)
        let offset = segment.isFresh ? 0 : segment.offset
        if segment.isFresh {
            let header = SegmentHeader(
                number: segment.file, identity: segment.identity,
                size: superblock?.segmentSize ?? 0, link: segment.link)
            writer.append(header.encode())
        }
        encodeGroupHeader(count: count, first: first, length: length, into: &writer)
        var group = Group(
            first: first, last: durable, end: segment.offset + length, places: [], copies: [])
        group.places.reserveCapacity(count)
        var headers: [Range<Int>] = []
        // The payloads that are not copied, with their insertion offsets in `writer`.
        var outside: [(at: Int, payload: ArraySlice<UInt8>)] = []
        var outsideBytes = 0
        for record in queue[..<count] {
            let end = writer.count + outsideBytes
            writer.appendZeros(record.start(after: end) - end)
            let place = offset + writer.count + outsideBytes
            let from = writer.count
            encode(record, offset: place, identity: segment.identity, into: &writer)
            headers.append(from..<writer.count)
            group.places.append(
                LogPlace(
                    segment: segment.file, offset: UInt32(place),
                    headerLength: UInt32(record.header.count),
                    payloadLength: UInt32(record.payload.count)))
            if record.payload.count < Self.inlinePayload {
                writer.append(record.payload)
            } else {
                outside.append((writer.count, record.payload))
                outsideBytes += record.payload.count
            }
            group.last = record.number
        }
        let whole = segment.offset - offset + length
        writtenGroupBytes += UInt64(length)
        writer.appendZeros(whole - writer.count - outsideBytes)
        let bytes = writer.bytes
        group.copies = headers.map { bytes[$0] }
        footer?.add(group.copies)
        if footer?.length(with: 0) == 0 { footer = nil }
        queue.removeFirst(count)
        queued = queue.reduce(0) { $0 + $1.stride }
        group.offset = offset
        group.pieces = Self.pieces(of: bytes, with: outside)
        inFlight = group
        return write(group, to: segment.file)
    }

    private func encodeGroupHeader(
        count: Int, first: LogNumber, length: Int, into writer: inout ByteWriter
    ) {
        guard let segment = open else { preconditionFailure("no open segment") }
        var copied = ByteWriter(capacity: copies.reduce(0) { $0 + $1.count })
        for copy in copies { copied.append(copy) }
        let header = GroupHeader(
            length: length, count: count, syncedThrough: durable, copies: copies.count,
            link: segment.link)
        encode(
            Queued(
                number: first, kind: .group, header: header.encode(), payload: copied.bytes[...],
                checksum: Checksum(of: copied.bytes)),
            offset: segment.offset, identity: segment.identity, into: &writer)
        writer.append(copied.bytes)
        writer.pad(to: Limits.recordAlignment)
    }

    private func encode(
        _ record: Queued, offset: Int, identity: SegmentIdentity, into writer: inout ByteWriter
    ) {
        let frame = RecordFrame(
            kind: record.kind, headerLength: record.header.count,
            payloadLength: record.payload.count, number: record.number, identity: identity,
            offset: offset, payloadChecksum: record.checksum)
        frame.encode(record.header, into: &writer)
    }

    /// Interleaves the header buffer with the payloads that were not copied.
    private static func pieces(
        of bytes: [UInt8], with outside: [(at: Int, payload: ArraySlice<UInt8>)]
    ) -> [ArraySlice<UInt8>] {
        var pieces: [ArraySlice<UInt8>] = []
        pieces.reserveCapacity(outside.count * 2 + 1)
        var from = 0
        for (at, payload) in outside {
            pieces.append(bytes[from..<at])
            pieces.append(payload)
            from = at
        }
        if from < bytes.count { pieces.append(bytes[from...]) }
        return pieces
    }
}
