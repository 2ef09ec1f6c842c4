// The calls on open files that involve the kernel's page cache (K11, K26). `PageRetention` decides
// whether an open keeps the pages, and `PageLedger` carries that state from a close to the next
// open.
//
// Invariant: after a call that may have changed only the pages, or only the file, the next open
// drops the pages.

package import Base
package import Client
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
package import Platform

/// An open file, as the kernel knows it. Its number stays valid in a successor.
package final class KernelHandle: Sendable {
    package let file: OpenFile
    /// Reads and writes through this handle bypass the page cache; mappings do not.
    package let isDirect: Bool
    /// Set if the open makes the kernel drop the pages.
    fileprivate let drop: PageRetention.Drop?
    /// The thread that has opened the file, unless another one has written through the handle, and
    /// the mount's count of mapped writes at the open (K61).
    package let opener = Locked<(thread: Int32, mappedWrites: Int)?>(nil)

    package var keepsPages: Bool { drop == nil }

    fileprivate init(_ file: OpenFile, isDirect: Bool, drop: PageRetention.Drop?) {
        (self.file, self.isDirect, self.drop) = (file, isDirect, drop)
    }
}

/// The flags of a descriptor at the time of a call.
package struct CallFlags: OptionSet, Sendable {
    package static let append = CallFlags(rawValue: 1)
    package static let direct = CallFlags(rawValue: 2)
    package static let sync = CallFlags(rawValue: 4)
    package static let noAccessTime = CallFlags(rawValue: 8)
    /// The kernel reads or writes a page of a mapping.
    package static let mapped = CallFlags(rawValue: 16)

    package let rawValue: UInt8
    package init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Replaces the default, which is not specialized and is slow.
    package init(arrayLiteral members: Self...) {
        self.init(rawValue: members.reduce(0) { $0 | $1.rawValue })
    }
}

package final class KernelFiles: Sendable {
    package let order: ReplyOrder
    private let client: FileSystem
    private let kernel: any KernelNotifier
    private let prefills: Prefills
    private let handles = Locked<[UInt64: KernelHandle]>([:])

    package init(_ client: FileSystem, _ kernel: any KernelNotifier) {
        (self.client, self.kernel) = (client, kernel)
        order = ReplyOrder(client, kernel)
        prefills = Prefills(client, kernel)
    }

    // MARK: Handles

    /// Nil for an inherited handle whose file was lost.
    package subscript(number: UInt64) -> KernelHandle? { handles.withLock { $0[number] } }

    /// Precedes the reply to an open; `release` must follow. `request` is the kernel's number of
    /// the open. With `mapsDirectHandles`, the kernel can map a handle that bypasses its cache.
    package func add(
        _ file: OpenFile, _ flags: CallFlags, isEmptied: Bool, mapsDirectHandles: Bool,
        request: UInt64, _ cancellation: Cancellation? = nil
    ) -> KernelHandle {
        client.revalidator.confirm(file, Deadline(nil, cancellation))
        order.willOpen(file, isEmptied: isEmptied)
        let options = file.options
        let isExclusive = client.grants.wasNeverShared(file.inode)
        // The kernel would cache appended bytes at its own size of the file, which may be stale. An
        // append-only handle cannot be mapped anyway.
        let isDirect =
            options.write
            ? options.append && !options.read
            : !isExclusive && mapsDirectHandles && order.hasUnstableSize(file)
        let drop = file.node.pagesToDrop(at: options)
        if options.read, !flags.contains(.direct) {
            if isDirect || drop != nil {
                client.prefetchIfSmall(file)
            } else if !options.write || !isExclusive, !flags.contains(.noAccessTime) {
                // Reads from the page cache do not reach the mount, so record the access now.
                client.noteAccess(file)
            }
            if !options.write { client.readAhead(after: file, isCached: drop == nil) }
        }
        client.keep(file, isDirect: isDirect, request: request)
        let handle = KernelHandle(file, isDirect: isDirect, drop: drop)
        handles.withLock { $0[file.number] = handle }
        return handle
    }

    /// Continues with a handle of an earlier process.
    @discardableResult package func inherit(_ file: OpenFile, isDirect: Bool) -> KernelHandle {
        order.inherit(file)
        let handle = KernelHandle(file, isDirect: isDirect, drop: nil)
        handles.withLock { $0[file.number] = handle }
        return handle
    }

    package func release(_ number: UInt64) {
        guard let file = handles.withLock({ $0.removeValue(forKey: number) })?.file else { return }
        order.didClose(file)
        client.release(file)
    }

    /// A program has used the handle, so the kernel has finished its open.
    private func noteUse(of handle: KernelHandle) {
        if let drop = handle.drop { handle.file.node.didDropPages(drop) }
    }

    // MARK: Reading

    /// Reads into `buffer`, and calls `reply` with the bytes. Errors: those of `FileSystem.read`;
    /// interrupted if the kernel must repeat the read.
    package func read(
        _ handle: KernelHandle, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        _ flags: CallFlags, _ cancellation: Cancellation, reply: (UnsafeRawBufferPointer) -> Void
    ) throws(FileError) {
        let (file, range) = (handle.file, offset..<offset + UInt64(buffer.count))
        noteUse(of: handle)
        let isDirect = handle.isDirect && !flags.contains(.mapped)
        let isCached = !isDirect && !flags.contains(.direct)
        if isDirect { try client.refreshSize(of: file, ifBelow: range.upperBound, cancellation) }
        let count = try client.read(
            file, at: offset, into: buffer, isDirect: flags.contains(.direct), fillsPages: isCached,
            cancellation)
        func send() { reply(UnsafeRawBufferPointer(rebasing: buffer[..<count])) }
        if !isCached {
            send()
        } else if !order.sendRead(range, count: count, of: file, send) {
            throw .interrupted
        }
        if !flags.contains(.noAccessTime) { client.noteAccess(file) }
        if isCached { prefills.prefill(file, around: offset, count: count) }
    }

    /// Whether the kernel may have dirty mapped pages of the file, which this client has not seen.
    package func mayBeMapped(_ inode: InodeID) -> Bool {
        client.table.node(inode)?.mayBeMapped ?? false
    }

    /// SEEK_DATA and SEEK_HOLE. `fuse_lseek` does not write dirty mapped pages first. A range is
    /// therefore reported as a hole only after the kernel has dropped its pages there.
    package func seek(
        _ file: OpenFile, from offset: UInt64, toHole: Bool, _ cancellation: Cancellation
    ) throws(FileError) -> UInt64 {
        func search(from start: UInt64) -> Result<UInt64, FileError> {
            Result { () throws(FileError) in
                try client.seek(file, from: start, toHole: toHole, cancellation)
            }
        }
        var found = search(from: offset)
        guard mayBeMapped(file.inode) else { return try found.get() }
        while toHole, case .success(let hole) = found {
            kernel.drop(file.inode, from: hole, count: UInt64(Limits.block))
            let next = search(from: hole)
            if next == found || next == .failure(.noSuchOffset) { return hole }
            found = next
        }
        switch found {
        case .success(let data) where data > offset:
            kernel.drop(file.inode, from: offset, count: data - offset)
        case .failure(.noSuchOffset) where !toHole: kernel.drop(file.inode, from: offset, count: 0)
        default: return try found.get()
        }
        return try search(from: offset).get()
    }

    // MARK: Writing

    /// Returns the number of bytes accepted. `prepare` runs first, and fails the write with its
    /// error. Errors: those of `FileEditor.writeSome` and `FileSystem.sync`.
    package func write(
        _ handle: KernelHandle, at offset: UInt64, _ bytes: UnsafeRawBufferPointer,
        _ flags: CallFlags, _ cancellation: Cancellation, report: SyncReport? = nil,
        prepare: () throws(FileError) -> Void
    ) throws(FileError) -> Int {
        let (file, isMapped) = (handle.file, flags.contains(.mapped))
        if !isMapped { noteUse(of: handle) }
        return try changing(file, isMapped: isMapped) { () throws(FileError) in
            if handle.isDirect { try client.dropCapability(file.inode, cancellation) }
            try prepare()
            if !handle.isDirect { file.node.markPagesCached() }
            let (count, start) = try client.editor.writeSome(
                file, at: offset, bytes, appends: flags.contains(.append), isMapped: isMapped,
                cancellation)
            if start > offset { file.node.outdateKernelSize() }
            if !isMapped { try client.storeIfNearlyFull(file, at: start, cancellation) }
            if handle.isDirect {
                // With direct I/O, the kernel neither syncs nor invalidates the pages of readers.
                if flags.contains(.sync) { try client.sync(file, cancellation, report: report) }
                if file.node.mayHavePages {
                    kernel.drop(file.inode, from: min(start, offset), count: 0)
                }
            } else if start != offset {
                invalidate(file)
            }
            // A cached read that overlaps with a direct write can leave the old bytes in a page.
            if count < bytes.count || flags.contains(.direct) { file.node.markPagesDiverged() }
            return count
        }
    }

    /// Runs a change of content. After a failure, the kernel's pages may have a part of the change
    /// that the file lacks, or the reverse.
    package func changing<Value>(
        _ file: OpenFile, isMapped: Bool = false, _ body: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        do throws(FileError) {
            return try body()
        } catch {
            file.node.markPagesDiverged()
            invalidate(file)
            if isMapped { file.node.recordLostPage(error) }
            throw error
        }
    }

    /// Has the kernel's pages of the file dropped in the background.
    private func invalidate(_ file: OpenFile) {
        file.node.outdateKernel()
        client.invalidations.request(file.node)
    }

    // MARK: Locks

    /// Like `FileSystem.lock`. On return, the pages show the writes of all earlier holders.
    package func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ cancellation: Cancellation
    ) throws(FileError) {
        if !wish.isExclusive { writeMappedPages(under: wish) }
        try client.lock(wish, through: file, waits: waits, cancellation) {
            order.invalidateNow(file)
        }
    }

    package func unlock(_ range: FileLock, _ cancellation: Cancellation) throws(FileError) {
        writeMappedPages(under: range)
        try client.unlock(range, cancellation)
    }

    /// The kernel does not write dirty mapped pages before it releases or downgrades a lock.
    private func writeMappedPages(under lock: FileLock) {
        guard mayBeMapped(lock.inode), client.locks.isShared(lock) else { return }
        kernel.drop(lock.inode, from: 0, count: 0)
    }
}
