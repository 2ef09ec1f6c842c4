// Small reads that the event loop submits itself, which saves two hand-offs (decision 0061).
//
// Invariants:
//  1. The loop opens and closes no file, and submits nothing to a disk that has stalled (S15).
//  2. Only a complete read is answered here. The disk's threads repeat every other one, so that a
//     refusal by the kernel never counts as damage.

package import Base
import Glibc
package import LogStore
import Platform

/// It is used by one thread at a time.
package final class AsyncReader {
    private struct Read {
        var effect: DiskEffect
        /// The requested bytes, as offsets in the buffer.
        var wanted: Range<Int>
    }

    /// A buffer holds the record of a whole block at any alignment.
    private static let bufferSize = Limits.block + 2 * Limits.page
    private static let depth = StagingBuffers.hugePage / bufferSize

    private let disk: PosixDisk
    private let context: AIOContext
    private let memory: UnsafeMutableRawPointer
    /// The read that uses each buffer.
    private var reads = [Read?](repeating: nil, count: depth)
    private var freeBuffers = Array(0..<depth)
    private var isRefused = false

    /// Returns nil if the file system or the kernel is unsuitable. It takes no read of a hard disk.
    package init?(_ disk: PosixDisk, system: @escaping AIOContext.System = AIOContext.kernel) {
        guard disk.folder.allowsAsyncReads,
            let context = AIOContext(depth: Self.depth, system: system)
        else { return nil }
        self.disk = disk
        self.context = context
        memory = StagingBuffers.allocateHugePage()
    }

    /// An eventfd. When it is readable, the owner must read it and then call `collect`.
    package var signal: Int32 { context.signal }

    /// Accepts a read for the next `submit`. Returns false if the disk's threads must perform it.
    package func add(_ effect: DiskEffect) -> Bool {
        guard case .read(_, let file, let offset, let length) = effect, !isRefused else {
            return false
        }
        let range = disk.folder.access.align(offset..<offset + length)
        let now = disk.clock()
        guard range.count <= Self.bufferSize, !freeBuffers.isEmpty, !disk.hasFailed,
            disk.stalls.withLock({ $0.isResponsive(at: now) }),
            let descriptor = disk.cache.lend(file)
        else { return false }
        disk.stalls.withLock { $0.began(at: now) }
        let (tag, start) = (freeBuffers.removeLast(), offset - range.lowerBound)
        reads[tag] = Read(effect: effect, wanted: start..<start + length)
        context.add(tag: tag, file: descriptor, range, into: memory + tag * Self.bufferSize)
        return true
    }

    /// Starts the accepted reads with one system call.
    package func submit() {
        guard context.hasBatch else { return }
        let start = disk.clock()
        let failure = context.submit { disk.enqueue(read: release($0).effect) }
        let end = disk.clock()
        disk.stalls.withLock { $0.submitted(from: start, to: end) }
        disk.cache.endLoans()
        if failure != 0, failure != EAGAIN, failure != ENOMEM { isRefused = true }
    }

    /// Passes on the reads that have succeeded. The others end in the disk's own completion.
    package func collect(_ completion: (DiskOperation, DiskResult) -> Void) {
        let now = disk.clock()
        for event in context.collect() {
            let read = release(event.tag)
            guard event.result >= read.wanted.upperBound else {
                disk.enqueue(read: read.effect)
                continue
            }
            disk.stalls.withLock { $0.ended(at: now) }
            let buffer = memory + event.tag * Self.bufferSize
            if let cipher = disk.cache.cipher, case .read(_, let file, let offset, _) = read.effect
            {
                cipher.decrypt(
                    .init(start: buffer, count: Int(event.result)),
                    at: offset - read.wanted.lowerBound, of: file)
            }
            let start = buffer + read.wanted.lowerBound
            let bytes = Array(UnsafeRawBufferPointer(start: start, count: read.wanted.count))
            completion(read.effect.operation, .bytes(bytes[...]))
        }
    }

    /// Waits for the reads in flight and discards them. This must be the last call.
    package func close() {
        if context.destroy() { memory.deallocate() }
    }

    private func release(_ tag: Int) -> Read {
        guard let read = exchange(&reads[tag], with: nil) else {
            preconditionFailure("a read ended twice")
        }
        freeBuffers.append(tag)
        return read
    }
}
