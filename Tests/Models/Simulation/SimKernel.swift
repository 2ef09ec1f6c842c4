// The page cache of a FUSE kernel, in front of the mount's own `KernelFiles`. A file is cached as a
// whole or not at all.

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions

final class SimKernel: KernelNotifier, @unchecked Sendable {
    let pageSize: Int = 4_096
    private var program: PromisesProgram
    private var pages: [InodeID: [UInt8]] = [:]
    /// The files whose pages are locked by a read.
    private var reading: Set<InodeID> = []
    /// The number of reads that the cache could not serve.
    private(set) var misses = 0
    /// Runs in place of the next prefill.
    private var willFill: (() -> Void)?
    private(set) lazy var mounted = KernelFiles(files, self)
    private var files: FileSystem { program.files }

    init(_ program: PromisesProgram) { self.program = program }
    func mount() { program.process.start { [mounted] in mounted.order.run() } }
    /// A successor takes over, and the kernel keeps its pages.
    func remount(_ successor: PromisesProgram, _ inherited: [OpenFile]) {
        program = successor
        mounted = KernelFiles(files, self)
        for file in inherited { mounted.inherit(file, isDirect: false) }
        mount()
    }

    // MARK: Notifications

    func dropPages(of inode: InodeID, extendingTo size: UInt64) {
        program.pause(200)
        dropPages(of: inode)
    }
    private func dropPages(of inode: InodeID) {
        while reading.contains(inode) { program.pause(200) }
        pages[inode] = nil
    }
    func drop(_ inode: InodeID, from offset: UInt64, count: UInt64) { dropPages(of: inode) }
    func fill(_ inode: InodeID, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) {
        willFill.take()?()
    }
    func isWaitingForPage(of inode: InodeID) -> Bool { reading.contains(inode) }
    // The model caches no attributes.
    func dropAttributes(of inode: InodeID) {}
    func shrink(_ inode: InodeID, to size: UInt64) -> Bool { false }
    func extend(_ inode: InodeID, to size: UInt64) {}

    // MARK: System calls

    /// `delay` passes between the mount's reply and the kernel's handling of it.
    func open(
        _ number: Int = 0, in directory: InodeID, write: Bool = false, delay: Interval = .zero
    ) throws -> KernelHandle {
        let found = try files.lookup(directory, PromisesProgram.name(number))
        mounted.order.willSendEntry(found, named: nil)
        files.prefetchIfSmall(beforeOpening: found.inode)
        let file = try files.open(found.inode, options: OpenOptions(read: true, write: write)).0
        let handle = mounted.add(file, [], isEmptied: false, mapsDirectHandles: false, request: 0)
        if delay > .zero { program.sleep(delay) }
        if !handle.keepsPages { dropPages(of: file.inode) }
        return handle
    }

    func read(_ handle: KernelHandle) throws -> [UInt8] {
        let inode = handle.file.inode
        if let cached = pages[inode] { return cached }
        misses += 1
        reading.insert(inode)
        defer { reading.remove(inode) }
        let content: [UInt8]
        do {
            content = try request(handle, at: 0, count: 1 << 19)
        } catch FileError.interrupted {
            // The kernel repeats a failed read once.
            content = try request(handle, at: 0, count: 1 << 19)
        }
        pages[inode] = content
        return content
    }
    private func request(_ handle: KernelHandle, at offset: Int, count: Int) throws -> [UInt8] {
        var (room, content) = ([UInt8](repeating: 0, count: count), [UInt8]())
        try room.withUnsafeMutableBytes { room in
            try mounted.read(handle, at: UInt64(offset), into: room, [], Cancellation()) {
                content = Array($0)
            }
        }
        return content
    }

    /// Overwrites a part of the file, or appends to it.
    func write(_ bytes: [UInt8], to handle: KernelHandle, at offset: Int = 0) throws {
        if let old = pages[handle.file.inode] {
            pages[handle.file.inode] =
                old.prefix(offset) + bytes + old.dropFirst(offset + bytes.count)
        }
        var done = 0
        while done < bytes.count {
            done += try bytes[done...].withUnsafeBytes {
                try mounted.write(handle, at: UInt64(offset + done), $0, [], Cancellation()) {}
            }
        }
    }

    func truncate(_ inode: InodeID, to size: Int) throws {
        try program.resize(inode, to: size)
        pages[inode] = nil
    }

    func lock(_ handle: KernelHandle) throws {
        let lock = FileLock(inode: handle.file.inode, flavour: .flock, owner: 1)
        try mounted.lock(lock, through: handle.file, waits: true, Cancellation())
    }

    /// Reads at random until the mount prefills the cache. `stall` runs before the pages arrive.
    func prefill(_ handle: KernelHandle, stall: @escaping () -> Void) throws -> Bool {
        let content = try program.read(handle.file)
        willFill = { [self] in
            stall()
            pages[handle.file.inode] = content
        }
        for _ in 0..<50 where willFill != nil {
            _ = try request(handle, at: program.random.below(content.count), count: 1)
        }
        return willFill.take() == nil
    }

    func close(_ handle: KernelHandle) throws {
        defer { mounted.release(handle.file.number) }
        try files.close(handle.file, by: 0)
    }
}
