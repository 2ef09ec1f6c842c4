// What a kernel gets beside what it read here and there: the rest of the blocks, which come whole
// from the cell, and more of a file of which much is read like that.
//
// Invariants:
//  1. The kernel's pages of a file are never overwritten while somebody here may write to it or
//     truncate it: its own bytes are in them before this client hears of them.
//  2. What was outdated by the time that the kernel had it is taken back.
//  3. The kernel may wait for a page that it is reading, which another thread serves: so only few
//     threads lend at a time.

import Base
import Caching
import Platform
import Synchronization

/// What a file was when something of it was read; nil while it may be changed from here.
private struct ContentVersion: Equatable {
    let tag: CacheTag
    let writes: UInt64
    let size: UInt64

    init?(_ state: OpenInode.State) {
        guard state.writers == 0, !state.isWriting, !state.isInconsistent, state.buffer.isClean
        else {
            return nil
        }
        (tag, writes, size) = (state.tag, state.buffer.tick, state.size)
    }
}

extension FileSystem {
    private static let lenders = 32
    /// For the content of one loan.
    private static let timeout = Interval.seconds(1)

    /// A kernel has just had a part of the file, and keeps it. `give` is called with the offset and
    /// the bytes of what it is to have too, if there is anything.
    package func lendMore(
        of file: OpenFile, around offset: UInt64, count: Int,
        _ give: (UInt64, UnsafeRawBufferPointer) -> Void
    ) {
        guard count > 0, count < Limits.block, file.readAhead.withLock({ $0.isRandom }) else {
            return
        }
        let isFree = lenders.withLock { lenders in
            guard lenders < Self.lenders else { return false }
            lenders += 1
            return true
        }
        guard isFree else { return }
        defer { lenders.withLock { $0 -= 1 } }
        let node = file.node
        let plan = node.state.withLock { state -> (ContentVersion, Range<UInt64>)? in
            guard let mark = ContentVersion(state), mark.size > offset,
                !state.planned.contains(where: { $0.contains(offset) })
            else { return nil }
            let range = state.scatter.surroundings(of: offset, size: mark.size)
            guard range.count > count else { return nil }
            state.planned.append(range)
            return (mark, range)
        }
        guard let (mark, range) = plan else { return }
        defer { node.state.withLock { $0.planned.removeAll { $0 == range } } }
        // It stays known to who truncates it.
        guard table.use(node) else { return }
        defer { table.close(node, metadata) }
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: range.count, alignment: Limits.page)
        defer { buffer.deallocate() }
        let spans = FileBlock.spans(at: range.lowerBound, count: range.count)
        data.fetch(spans.map(\.block), of: node)
        do throws(FileError) {
            let deadline = Deadline(Self.timeout)
            try data.read(spans, of: node, into: buffer, keepsWhole: false, deadline)
        } catch {
            // The kernel asks for what it needs.
            return
        }
        let isSame = node.state.withLock { state in
            // Where the cell has nothing, the masters may know of a truncation.
            guard ContentVersion(state) == mark, state.missedAt < state.provenAt else {
                return false
            }
            state.loans += 1
            state.isKept = true
            return true
        }
        guard isSame else { return }
        give(range.lowerBound, UnsafeRawBufferPointer(buffer))
        let isRight = node.state.update { state in
            state.loans -= 1
            return state.tag == mark.tag && state.isKept
        }
        if !isRight { retract(file) }
    }
}
