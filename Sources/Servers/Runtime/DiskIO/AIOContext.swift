// Linux's native asynchronous reads (io_submit), for which the C library has no wrappers.

import CAIO
import Glibc

/// A kernel queue of reads. It is used by one thread at a time.
package final class AIOContext {
    package enum Call: Int, Sendable {
        #if arch(x86_64)
            case setup = 206, destroy = 207, getEvents = 208, submit = 209, eventFD = 290
        #else
            case setup = 0, destroy = 1, getEvents = 4, submit = 2, eventFD = 19
        #endif
    }
    /// Makes a system call, and returns its result or the negated errno. Tests inject faults here.
    package typealias System = @Sendable (Call, Int, Int, Int, Int) -> Int

    private typealias Entry = @convention(c) (Int, Int, Int, Int, Int, Int) -> Int
    /// Swift does not import `syscall`, because it is variadic.
    private static let entry = dlsym(nil, "syscall").map { unsafeBitCast($0, to: Entry.self) }
    package static let kernel: System = { call, first, second, third, fourth in
        guard let entry else { return -Int(ENOSYS) }
        let result = entry(call.rawValue, first, second, third, fourth, 0)
        return result < 0 ? -Int(errno) : result
    }

    /// RWF_NOWAIT, which Swift does not import because it is a cast.
    private static let noWait: Int32 = 8

    /// An eventfd that becomes readable when a read ends.
    let signal: Int32
    private let system: System
    private let handle: Int
    private let depth: Int
    private let requests: UnsafeMutablePointer<iocb>
    private let batch: UnsafeMutablePointer<UnsafeMutablePointer<iocb>>
    private var batchCount = 0
    private let events: UnsafeMutablePointer<io_event>

    /// Returns nil if the kernel lacks AIO, forbids it, or has reached `fs.aio-max-nr`.
    init?(depth: Int, system: @escaping System) {
        var handle = 0
        let result = withUnsafeMutablePointer(to: &handle) {
            system(.setup, depth, Int(bitPattern: $0), 0, 0)
        }
        guard result == 0 else { return nil }
        // A seccomp filter may allow only some of the calls.
        let canCollect = system(.getEvents, handle, 0, 0, 0) == 0
        let signal = canCollect ? system(.eventFD, 0, Int(O_CLOEXEC | O_NONBLOCK), 0, 0) : -1
        guard signal >= 0 else {
            _ = system(.destroy, handle, 0, 0, 0)
            return nil
        }
        self.signal = Int32(signal)
        self.system = system
        self.handle = handle
        self.depth = depth
        requests = .allocate(capacity: depth)
        batch = .allocate(capacity: depth)
        events = .allocate(capacity: depth)
    }
    deinit {
        Glibc.close(signal)
        requests.deallocate()
        batch.deallocate()
        events.deallocate()
    }
    /// Waits for the reads in flight. Returns false if the kernel may still use their buffers.
    func destroy() -> Bool { system(.destroy, handle, 0, 0, 0) == 0 }

    /// Adds a read to the next batch. The tag is below `depth`, and unique among unfinished reads.
    func add(tag: Int, file: Int32, _ range: Range<Int>, into buffer: UnsafeMutableRawPointer) {
        var request = iocb()
        request.aio_data = UInt64(tag)
        request.aio_lio_opcode = UInt16(IOCB_CMD_PREAD)
        request.aio_rw_flags = Self.noWait
        request.aio_fildes = UInt32(file)
        request.aio_buf = UInt64(UInt(bitPattern: buffer))
        (request.aio_offset, request.aio_nbytes) = (Int64(range.lowerBound), UInt64(range.count))
        (request.aio_flags, request.aio_resfd) = (UInt32(IOCB_FLAG_RESFD), UInt32(signal))
        requests[tag] = request
        batch[batchCount] = requests + tag
        batchCount += 1
    }
    var hasBatch: Bool { batchCount > 0 }

    /// Starts the batch, and passes the tag of each read that did not start to `rejected`. Returns
    /// an errno if none started, and otherwise 0.
    func submit(rejected: (Int) -> Void) -> Int32 {
        let result = system(.submit, handle, batchCount, Int(bitPattern: batch), 0)
        for index in max(result, 0)..<batchCount { rejected(Int(batch[index].pointee.aio_data)) }
        batchCount = 0
        return Int32(max(-result, 0))
    }

    /// The reads that have ended, valid until the next call. It never waits.
    func collect() -> UnsafeBufferPointer<io_event> {
        var count = -Int(EINTR)
        while count == -Int(EINTR) {
            count = system(.getEvents, handle, 0, depth, Int(bitPattern: events))
        }
        precondition(count >= 0, "io_getevents failed with errno \(-count)")
        return UnsafeBufferPointer(start: events, count: count)
    }
}

extension io_event {
    var tag: Int { Int(data) }
    /// A byte count or a negated errno.
    var result: Int { Int(res) }
}
