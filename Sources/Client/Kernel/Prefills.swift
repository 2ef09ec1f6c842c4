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
import ClientData
import ClientPure
import ClientSessions
import Platform

/// The version of a file's content. There is none while this client may be changing it.
private struct ContentVersion: Equatable {
    let changes: UInt64
    let writes: UInt64
    let size: UInt64

    init?(_ state: InodeState) {
        guard state.handles.writers == 0, !state.writes.isWriting, !state.validity.isInconsistent,
            state.buffer.isClean
        else {
            return nil
        }
        (changes, writes, size) = (state.pages.order.changes, state.buffer.tick, state.size)
    }
}

final class Prefills: Sendable {
    private static let maxPrefills = 32
    /// The deadline for reading the content of one prefill.
    private static let timeout = Interval.seconds(1)

    private let data: DataPath
    private let kernel: any KernelNotifier
    /// The number of threads that are prefilling.
    private let prefills = Locked(0)

    init(_ data: DataPath, _ kernel: any KernelNotifier) {
        (self.data, self.kernel) = (data, kernel)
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
        let plan = node.state.withLock { state -> (ContentVersion, [Range<UInt64>])? in
            guard let mark = ContentVersion(state) else { return nil }
            return (mark, state.pages.planPrefill(around: offset, count: count, size: mark.size))
        }
        guard let (mark, ranges) = plan, !ranges.isEmpty else { return }
        defer { node.state.withLock { $0.pages.endPlan(ranges) } }
        // A concurrent truncation must find the file in the data.table.
        guard data.table.use(node) else { return }
        defer { data.table.close(node) }
        let spans = ranges.flatMap { FileBlock.spans(at: $0.lowerBound, count: $0.count) }
        data.reader.fetch(spans.map(\.block), of: node)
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
            try data.reader.read(spans, of: node, into: buffer, .blocks, deadline)
        } catch {
            // A prefill is optional: the kernel reads what it needs.
            return false
        }
        let isSame = node.state.withLock { state in
            // A missing block may be the result of a truncation that only the masters know of.
            guard ContentVersion(state) == mark, state.validity.isLayoutProven else {
                return false
            }
            state.pages.beginPrefill()
            return true
        }
        guard isSame else { return false }
        kernel.fill(node.inode, at: range.lowerBound, UnsafeRawBufferPointer(buffer))
        let isRight = node.state.update { $0.pages.endPrefill() }
        if !isRight { data.invalidations.request(node) }
        return isRight
    }
}
