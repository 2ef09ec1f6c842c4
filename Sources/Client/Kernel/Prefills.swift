// After a small random read, a prefill gives the kernel the rest of the fetched blocks, and larger
// ranges if much of the file is read that way.
//
// Invariants:
//  1. A prefill never overwrites pages while this client may write or truncate the file. Written
//     bytes reach the kernel's pages before they reach the client.
//  2. A prefill that is outdated when it completes is invalidated.
//  3. A prefill may wait for a page that another thread is reading, so only a limited number of
//     threads prefill at a time.

import Base
import Client
import ClientData
import ClientPure
import ClientSessions
import Platform

final class Prefills: Sendable {
    private static let maxPrefills = 32
    /// The deadline for reading the content of one prefill.
    private static let timeout = Interval.seconds(1)

    private let client: FileSystem
    private let kernel: any KernelNotifier
    /// The number of threads that are prefilling.
    private let prefills = Locked(0)

    init(_ client: FileSystem, _ kernel: any KernelNotifier) {
        (self.client, self.kernel) = (client, kernel)
    }

    /// Follows a cached read of the kernel.
    func prefill(_ file: OpenFile, around offset: UInt64, count: Int) {
        guard count > 0, count < Limits.block, file.readsRandomly else {
            return
        }
        let isFree = prefills.withLock { prefills in
            guard prefills < Self.maxPrefills else { return false }
            prefills += 1
            return true
        }
        guard isFree else { return }
        defer { prefills.withLock { $0 -= 1 } }
        let node = file.node
        guard let (mark, ranges) = node.planPrefill(around: offset, count: count) else { return }
        defer { node.endPlan(ranges) }
        // A concurrent truncation must find the file in the table.
        guard client.table.use(node) else { return }
        defer { client.table.close(node) }
        let spans = ranges.flatMap { FileBlock.spans(at: $0.lowerBound, count: $0.count) }
        client.data.reader.fetch(spans.map(\.block), of: node)
        let deadline = Deadline(Self.timeout)
        for range in ranges {
            guard prefill(range, of: file, mark, deadline) else { return }
        }
    }

    /// Returns false if the content is unavailable, or has changed since `mark`.
    private func prefill(
        _ range: Range<UInt64>, of file: OpenFile, _ mark: ContentVersion, _ deadline: Deadline
    ) -> Bool {
        let node = file.node
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: range.count, alignment: Limits.page)
        defer { buffer.deallocate() }
        let spans = FileBlock.spans(at: range.lowerBound, count: range.count)
        do throws(FileError) {
            try client.data.reader.read(spans, of: node, into: buffer, .blocks, deadline)
        } catch {
            // A prefill is optional: the kernel reads what it needs.
            return false
        }
        guard node.beginPrefill(of: mark) else { return false }
        kernel.fill(node.inode, at: range.lowerBound, UnsafeRawBufferPointer(buffer))
        let isRight = node.endPrefill()
        if !isRight { client.invalidations.request(node) }
        return isRight
    }
}
