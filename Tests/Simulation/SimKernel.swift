// The page cache of a FUSE kernel, with the calls that a mount makes for it. A file is cached as a
// whole or not at all.

import Base
import Client

final class SimKernel: KernelNotifier, @unchecked Sendable {
    struct Handle {
        let file: OpenFile
        let decision: PageKeeper.Decision?
    }

    private var program: PromisesProgram
    private var pages: [InodeID: [UInt8]] = [:]
    /// The files whose pages are locked by a read.
    private var reading: Set<InodeID> = []
    /// The number of reads that the cache could not serve.
    private(set) var misses = 0
    private var files: FileSystem { program.files }
    private var keeper: PageKeeper { files.kernelCache.keeper }
    private var order: ReplyOrder { ReplyOrder(files, self) }

    init(_ program: PromisesProgram) { self.program = program }
    func mount() { program.process.start { [self] in order.run() } }
    /// A successor takes over, and the kernel keeps its pages.
    func remount(_ successor: PromisesProgram, _ inherited: [OpenFile]) {
        program = successor
        inherited.forEach(order.inherit)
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
    func isWaitingForPage(of inode: InodeID) -> Bool { reading.contains(inode) }
    // The model caches no attributes.
    func dropAttributes(of inode: InodeID) {}
    func extend(_ inode: InodeID, to size: UInt64) {}

    // MARK: System calls

    /// `delay` passes between the mount's reply and the kernel's handling of it.
    func open(
        _ number: Int = 0, in directory: InodeID, write: Bool = false, delay: Interval = .zero
    ) throws -> Handle {
        let found = try files.lookup(directory, PromisesProgram.name(number))
        order.willSendEntry(found, named: nil)
        let file = try files.open(found.inode, options: OpenOptions(read: true, write: write)).0
        keeper.confirm(file)
        order.willOpen(file, isEmptied: false)
        let decision = keeper.decide(file)
        if !decision.isWarm { files.prefetchIfSmall(file) }
        if !write { files.readAhead(after: file, isCached: decision.isWarm) }
        if delay > .zero { program.sleep(delay) }
        if !decision.keepsPages { dropPages(of: file.inode) }
        return Handle(file: file, decision: decision)
    }

    func read(_ handle: Handle) throws -> [UInt8] {
        let inode = handle.file.inode
        if let cached = pages[inode] { return cached }
        misses += 1
        reading.insert(inode)
        defer { reading.remove(inode) }
        keeper.didUse(handle.file, handle.decision)
        let content = try program.read(handle.file)
        pages[inode] = content
        return content
    }

    /// Overwrites a part of the file, or appends to it.
    func write(_ bytes: [UInt8], to handle: Handle, at offset: Int = 0) throws {
        if let old = pages[handle.file.inode] {
            pages[handle.file.inode] =
                old.prefix(offset) + bytes + old.dropFirst(offset + bytes.count)
        }
        keeper.didUse(handle.file, handle.decision)
        files.kernelCache.markCached(handle.file)
        try program.write(bytes, to: handle.file, at: offset)
    }

    func truncate(_ inode: InodeID, to size: Int) throws {
        try program.resize(inode, to: size)
        pages[inode] = nil
    }

    func lock(_ handle: Handle) throws {
        let lock = FileLock(inode: handle.file.inode, flavour: .flock, owner: 1)
        let isNews = try files.lock(lock, through: handle.file, waits: true, Cancellation())
        if isNews, !keeper.keepsPages(afterLocking: handle.file) {
            order.invalidateNow(handle.file)
        }
    }

    /// Reads at random until the mount prefills the cache. `stall` runs before the pages arrive.
    func prefill(_ handle: Handle, stall: () -> Void) throws -> Bool {
        let content = try program.read(handle.file)
        var (byte, isFilled) = ([UInt8(0)], false)
        for _ in 0..<50 where !isFilled {
            let offset = UInt64(program.random.below(content.count))
            _ = try byte.withUnsafeMutableBytes {
                try files.read(handle.file, at: offset, into: $0)
            }
            files.kernelCache.prefill(of: handle.file, around: offset, count: 1) { _, _ in
                guard !exchange(&isFilled, with: true) else { return }
                stall()
                pages[handle.file.inode] = content
            }
        }
        return isFilled
    }

    func close(_ handle: Handle) throws {
        defer {
            order.didClose(handle.file)
            files.release(handle.file)
        }
        try files.close(handle.file, by: 0)
    }
}
