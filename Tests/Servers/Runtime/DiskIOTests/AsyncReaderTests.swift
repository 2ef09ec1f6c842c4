// Asynchronous reads on real folders, with a virtual clock and faults in the system calls (S15).

import Base
import DiskIO
import Glibc
import LogStore
import Logging
import Synchronization
import Testing

private final class Shared: Sendable {
    let now = Mutex(Instant.zero)
    /// What the disk's threads have answered.
    let results = Mutex<[DiskOperation: DiskResult]>([:])

    func advance(_ interval: Interval) { now.withLock { $0 = $0 + interval } }
}

/// A disk with one segment, used as an event loop uses it.
private final class Loop {
    static let segment = DiskFile.segment(1)
    static let content = (0..<128 << 10).map { UInt8($0 % 251) }
    static let isSupported = (try? Loop())?.reader != nil

    let folder: TestFolder
    let shared: Shared
    let disk: PosixDisk
    let reader: AsyncReader?
    /// What the reader has answered.
    private(set) var collected: [DiskOperation: DiskResult] = [:]
    private var last: UInt64 = 0

    init(
        in parent: String = "/tmp", _ shared: Shared = Shared(), medium: Medium = .ssd,
        key: StorageKey? = nil, system: @escaping AIOContext.System = AIOContext.kernel
    ) throws {
        self.shared = shared
        folder = TestFolder(in: parent)
        disk = try PosixDisk(
            folder: folder.path, key: key, logger: Logger(label: "test"),
            clock: { shared.now.withLock { $0 } },
            completion: { operation, result in shared.results.withLock { $0[operation] = result } })
        reader = AsyncReader(disk, system: system)
        disk.tune(for: medium)
        let pieces = [Self.content[...]]
        _ = wait(start { .write($0, Self.segment, offset: 0, pieces: pieces, durable: true) })
    }
    deinit {
        reader?.close()
        disk.close()
    }

    func start(_ make: (DiskOperation) -> DiskEffect) -> DiskOperation {
        last += 1
        let effect = make(DiskOperation(rawValue: last))
        if reader?.add(effect) != true { disk.perform(effect) }
        return effect.operation
    }
    func start(_ range: Range<Int>) -> DiskOperation {
        start { .read($0, Self.segment, offset: range.lowerBound, length: range.count) }
    }
    /// Returns nil after about 30 seconds.
    func wait(_ operation: DiskOperation) -> DiskResult? {
        reader?.submit()
        for _ in 0..<30_000 {
            if let result = collected[operation] ?? shared.results.withLock({ $0[operation] }) {
                return result
            }
            var signal = pollfd(fd: reader?.signal ?? -1, events: Int16(POLLIN), revents: 0)
            var count: UInt64 = 0
            guard poll(&signal, 1, 1) == 1, read(signal.fd, &count, 8) == 8 else { continue }
            reader?.collect { collected[$0] = $1 }
        }
        return nil
    }
    /// Reads the ranges in one batch and checks their bytes. Returns how many took no thread.
    func check(_ ranges: [Range<Int>] = [100..<5_000]) -> Int {
        let operations = ranges.map { start($0) }
        for (operation, range) in zip(operations, ranges) {
            let expected = Self.content[range.clamped(to: Self.content.indices)]
            let isRight = wait(operation) == .bytes(expected)
            #expect(isRight, "\(range)")
        }
        return operations.count { collected[$0] != nil }
    }
}

@Suite(.enabled(if: Loop.isSupported, "needs AIO, and /tmp on ext4 or XFS"))
struct AsyncReaderTests {
    @Test("The loop decrypts what it reads, from any offset (S17)")
    func encrypted() throws {
        let loop = try Loop(key: StorageKey(fromCellKey: [1]))
        _ = loop.wait(loop.start(0..<1))
        for range in [0..<4_096, 700..<710, 3_000..<60_000, 8_191..<8_193] {
            let operation = loop.start(range)
            #expect(loop.wait(operation) == .bytes(Loop.content[range]))
            #expect(loop.collected[operation] != nil)
        }
    }

    @Test("Reads of up to a block's record take no thread; larger and short ones do")
    func sizes() throws {
        let loop = try Loop()
        #expect(loop.check([0..<1, 511..<513, 8_192..<12_288, 3_800..<3_800 + 65_800]) == 4)
        #expect(loop.check([0..<100_000, 131_000..<132_000, 200_000..<200_100]) == 0)
    }

    @Test("The reads follow a change of the medium, also those of open files")
    func media() throws {
        let loop = try Loop(medium: .hdd)
        #expect(loop.check() + loop.check() == 0)
        loop.disk.tune(for: .ssd)
        // A thread prepares the file at its next use.
        _ = loop.check()
        #expect(loop.check() == 1)
        loop.disk.tune(for: .hdd)
        #expect(loop.check() == 0)
    }

    @Test("The threads take the reads for which there is no buffer")
    func manyReads() throws {
        let loop = try Loop()
        let ranges = (0..<100).map { $0 * 1_000..<$0 * 1_001 + 300 }
        #expect(loop.check(ranges) == 28)
        #expect(loop.check(ranges) == 28)
    }

    @Test(
        "The threads take over if a system call is forbidden",
        arguments: [AIOContext.Call.setup, .getEvents, .eventFD, .submit])
    func forbidden(call: AIOContext.Call) throws {
        let refusals = Mutex(0)
        let loop = try Loop {
            guard $0 == call else { return AIOContext.kernel($0, $1, $2, $3, $4) }
            refusals.withLock { $0 += 1 }
            return -Int(EPERM)
        }
        #expect(loop.check([0..<10, 20..<30]) + loop.check() == 0)
        #expect(refusals.withLock { $0 } == 1)
    }

    @Test("A file system in memory is read by the threads")
    func memoryFileSystem() throws {
        let loop = try Loop(in: "/dev/shm")
        #expect(loop.reader == nil && loop.check() == 0)
    }

    @Test("The threads take the rest of a batch that the kernel accepts in part")
    func partialBatch() throws {
        let loop = try Loop { AIOContext.kernel($0, $1, $0 == .submit ? 1 : $2, $3, $4) }
        #expect(loop.check([0..<10, 600..<700, 9_000..<9_900]) == 1)
        #expect(loop.check() == 1)
    }

    @Test("A read that would wait, fails or is cut short is repeated", arguments: [-11, -5, 512])
    func repeated(result: Int) throws {
        let loop = try Loop {
            let count = AIOContext.kernel($0, $1, $2, $3, $4)
            if $0 == .getEvents, count > 0 {
                UnsafeMutablePointer<Int>(bitPattern: $4)?[2] = result
            }
            return count
        }
        #expect(loop.check() == 0)
    }

    @Test("Nothing is submitted while the disk completes nothing")
    func hangingDisk() throws {
        let loop = try Loop()
        loop.shared.advance(.seconds(60))
        let hanging = loop.start(0..<10)
        loop.reader?.submit()
        loop.shared.advance(StallDetector.limit)
        #expect(loop.check() == 0)
        #expect(loop.wait(hanging) != nil && loop.collected[hanging] != nil)
        loop.shared.advance(.seconds(60))
        #expect(loop.check() == 1)
    }

    @Test("After a submission that waited, the threads read for twenty times as long")
    func slowSubmission() throws {
        let shared = Shared()
        let loop = try Loop(shared) {
            if $0 == .submit { shared.advance(.seconds(1)) }
            return AIOContext.kernel($0, $1, $2, $3, $4)
        }
        #expect(loop.check() == 1)
        shared.advance(.seconds(19))
        #expect(loop.check() == 0)
        shared.advance(.seconds(1))
        #expect(loop.check() == 1)
    }

    @Test("A file that is removed before the submission stays open until a thread closes it")
    func removedFile() throws {
        let loop = try Loop()
        let read = loop.start(0..<10)
        let removal = loop.start { .remove($0, Loop.segment) }
        while loop.shared.results.withLock({ $0[removal] == nil }) { usleep(200) }
        #expect(loop.folder.openSegments == 1)
        #expect(loop.wait(read) == .bytes(Loop.content[..<10]))
        #expect(loop.wait(loop.start(0..<10)) == .failed(.system(errno: ENOENT)))
        #expect(loop.wait(loop.start { .create($0, .superblock, size: 0) }) == .done)
        #expect(loop.folder.openSegments == 0)
    }
}
