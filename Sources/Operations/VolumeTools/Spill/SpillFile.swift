// An unlinked temporary file behind a small write-back cache. It is not mapped, because mapped
// pages count as resident memory.

import Base
import Glibc
import MartletKit

final class SpillFile {
    let pageSize: Int
    private let descriptor: Int32
    private let directory: String
    /// A page can be only in the slot with its number modulo the number of slots.
    private var slots: [(page: Int?, isDirty: Bool)]
    private let cache: UnsafeMutableRawBufferPointer
    /// The checksums of the pages in the file. A failed write-back, as on a full NFS server, is not
    /// reported to `pwrite`, and the page may then read as zeros.
    private var checksums: [Checksum?] = []
    /// The offset of the next record.
    private var end = 0

    init(_ space: SpillSpace) throws {
        let opened = try space.open()
        let size = min(8 << 10, max(1, space.memory / 1_024) * 64)
        let count = max(1, space.memory / 8 / size)
        (descriptor, directory, pageSize) = (opened.descriptor, opened.directory, size)
        slots = Array(repeating: (nil, false), count: count)
        cache = .allocate(byteCount: count * size, alignment: 16)
        cache.initializeMemory(as: UInt8.self, repeating: 0)
    }

    deinit {
        cache.deallocate()
        close(descriptor)
    }

    // MARK: Pages

    /// The bytes of a page, valid until the next call. Those that were never written are arbitrary.
    func page(_ number: Int, isChanged: Bool) throws -> UnsafeMutableRawBufferPointer {
        let slot = number % slots.count
        let bytes = UnsafeMutableRawBufferPointer(
            rebasing: cache[slot * pageSize..<(slot + 1) * pageSize])
        if slots[slot].page != number {
            if let old = slots[slot].page, slots[slot].isDirty {
                try transfer(bytes, page: old, isWrite: true)
                while checksums.count <= old { checksums.append(nil) }
                checksums[old] = Checksum(of: UnsafeRawBufferPointer(bytes))
            }
            slots[slot] = (nil, false)
            if number < checksums.count, let expected = checksums[number] {
                try transfer(bytes, page: number, isWrite: false)
                guard Checksum(of: UnsafeRawBufferPointer(bytes)) == expected else {
                    throw SpillSpace.failure(to: "read", in: directory, EIO)
                }
            }
            slots[slot].page = number
        }
        if isChanged { slots[slot].isDirty = true }
        return bytes
    }

    private func transfer(_ bytes: UnsafeMutableRawBufferPointer, page: Int, isWrite: Bool) throws {
        var done = 0
        while done < pageSize {
            let (start, offset) = (bytes.baseAddress?.advanced(by: done), page * pageSize + done)
            let count =
                isWrite
                ? pwrite(descriptor, start, pageSize - done, offset)
                : pread(descriptor, start, pageSize - done, offset)
            if count > 0 {
                done += count
            } else if case let code = count == 0 ? EIO : errno, code != EINTR {
                throw SpillSpace.failure(to: isWrite ? "write" : "read", in: directory, code)
            }
        }
    }

    // MARK: Records

    /// Appends a record, and returns its offset.
    func append(_ value: some Coded) throws -> Int {
        var writer = ByteWriter(capacity: 224)
        writer.write(UInt32(0))
        value.encode(into: &writer)
        writer.patch(UInt32(writer.count - 4), at: 0)
        try writer.bytes.withUnsafeBytes { bytes in
            try visit(end..<end + bytes.count, isChanged: true) { part, done in
                part.copyMemory(from: .init(rebasing: bytes[done..<done + part.count]))
            }
        }
        defer { end += writer.count }
        return end
    }

    func record<Value: Coded>(at offset: Int, as type: Value.Type) throws -> Value {
        var head = try reader(at: offset, count: 4)
        var body = try reader(at: offset + 4, count: try head.readCount(bound: end - offset))
        return try Value(from: &body)
    }

    private func reader(at offset: Int, count: Int) throws -> ByteReader {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(count)
        try visit(offset..<offset + count, isChanged: false) { part, _ in
            bytes.append(contentsOf: UnsafeRawBufferPointer(part))
        }
        return ByteReader(bytes)
    }

    /// Passes each page's part of a range, with the number of bytes before that part.
    private func visit(
        _ range: Range<Int>, isChanged: Bool, _ body: (UnsafeMutableRawBufferPointer, Int) -> Void
    ) throws {
        var done = 0
        while done < range.count {
            let (number, start) = (range.lowerBound + done).quotientAndRemainder(
                dividingBy: pageSize)
            let count = min(pageSize - start, range.count - done)
            let bytes = try page(number, isChanged: isChanged)
            body(.init(rebasing: bytes[start..<start + count]), done)
            done += count
        }
    }
}
