// Copies of a part of one file into another (copy_file_range). Whole blocks that go to where nobody
// wrote are copied inside the cell; the rest, and what the cell refuses, goes through this client.
//
// Invariant: what a call says it copied is in the file, as long as that is then.

package import Base
import Caching
import Platform
import Transport
import Wire

extension FileSystem {
    /// One call copies no more: its caller may be killed after it.
    private static let most: UInt64 = 64 << 20
    private static let piece = 1 << 20

    /// Copies up to `count` bytes; how many: 0 at the end of the source. Errors: badHandle, and
    /// those of reading and writing if nothing was copied.
    package func copy(
        _ source: OpenFile, from offset: UInt64, to target: OpenFile, at start: UInt64,
        count: UInt64, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> UInt64 {
        guard source.options.read, target.options.write else { throw .badHandle }
        guard start < Limits.fileSize else { throw .tooLarge }
        let deadline = deadline(cancellation)
        try data.validate(source.node, deadline)
        try data.validate(target.node, deadline)
        if target.node.flags.contains(.immutable) { throw .notPermitted }
        // The cell copies what it has.
        try data.settle(source.node, deadline)
        let size = source.node.state.withLock { $0.size }
        guard offset < size else { return 0 }
        let count = min(count, size - offset, Limits.fileSize - start, Self.most)
        var done: UInt64 = 0
        do throws(FileError) {
            while done < count {
                done += try copyBlocks(
                    source, offset + done, to: target, start + done, count: count - done, deadline)
                guard done < count else { break }
                done += try copyThroughClient(
                    source, offset + done, to: target, start + done, count: count - done,
                    cancellation)
            }
        } catch {
            if done == 0 { throw error }
        }
        return done
    }

    /// Copies as many whole blocks as possible inside the cell. Returns the number of bytes.
    private func copyBlocks(
        _ source: OpenFile, _ offset: UInt64, to target: OpenFile, _ start: UInt64, count: UInt64,
        _ deadline: Deadline
    ) throws(FileError) -> UInt64 {
        let node = target.node
        try node.beginWrite(deadline)
        defer { node.endWrite() }
        try prepareWrite(through: target, at: start, deadline)
        let truncation = node.state.withLock { $0.map.truncation }
        var done: UInt64 = 0
        do throws(FileError) {
            while done < count {
                let copied = try data.copyOnServer(
                    source.node, offset + done, to: node, start + done, count: count - done,
                    deadline)
                if copied == 0 { break }
                done += copied
            }
        } catch {
            if done == 0 { throw error }
        }
        guard done > 0 else { return 0 }
        // The cell does not copy holes.
        if source.node.flags.contains(.sparse) { node.state.withLock { $0.isPunched = true } }
        try end(node, at: start + done)
        // A truncation by another client may have discarded the blocks.
        return node.state.withLock { $0.map.truncation } == truncation ? done : 0
    }

    /// The file is at least so long, and changed now; also if the caller is being killed.
    private func end(_ node: OpenInode, at end: UInt64) throws(FileError) {
        let deadline = Deadline(Limits.commandDeadline)
        while try !data.extend(node, to: end, deadline) { try data.settle(node, deadline) }
    }

    /// Up to the next block of the source, or a piece where the cell did not help.
    private func copyThroughClient(
        _ source: OpenFile, _ offset: UInt64, to target: OpenFile, _ start: UInt64, count: UInt64,
        _ cancellation: Cancellation?
    ) throws(FileError) -> UInt64 {
        let rest = offset % UInt64(Limits.block)
        let next = rest == 0 ? UInt64(Self.piece) : UInt64(Limits.block) - rest
        var failure: FileError?
        let bytes = [UInt8](unsafeUninitializedCapacity: Int(min(count, next))) { buffer, filled in
            do throws(FileError) {
                let room = UnsafeMutableRawBufferPointer(buffer)
                filled = try read(source, at: offset, into: room, cancellation)
            } catch {
                failure = error
            }
        }
        if let failure { throw failure }
        // Somebody cut the source meanwhile.
        guard !bytes.isEmpty else { throw .io }
        let written = bytes.withUnsafeBytes { raw in
            Result { () throws(FileError) in
                try writeSome(target, at: start, raw, appends: false, cancellation).count
            }
        }
        return UInt64(try written.get())
    }
}

extension DataPath {
    /// Has whole blocks copied by the primary of the new ones; how many bytes: 0 where that is not
    /// possible. The caller has the target's turn.
    func copyOnServer(
        _ source: OpenInode, _ offset: UInt64, to target: OpenInode, _ start: UInt64,
        count: UInt64, _ deadline: Deadline
    ) throws(FileError) -> UInt64 {
        let block = UInt64(Limits.block)
        guard offset % block == 0, start % block == 0, count >= block else { return 0 }
        // What was written there before is in the cell, and the next write comes after the copy.
        if !target.state.withLock({ $0.buffer.isClean }) { try settle(target, deadline) }
        let (from, to) = (FileBlock(at: offset), FileBlock(at: start))
        let left = Limits.blocksPerChunk - Int(max(from.blockInChunk, to.blockInChunk))
        let blocks = min(Int(count / block), left, CopyRequest.blocks)
        guard case .at(let place) = try locate(from.chunk, of: source, deadline) else { return 0 }
        let new = try allocate(to.chunk, of: target, deadline)
        guard let view = routes.view(of: new.set), let primary = SetRoutes.primary(of: view),
            let sourceView = routes.view(of: place.set),
            sourceView.configuration.members.contains(primary.disk),
            let reading = try metadata.permits(.read, on: [place.chunk], source.session, deadline),
            let writing = try metadata.permits(.write, on: [new.chunk], target.session, deadline)
        else { return 0 }
        let parts = target.state.withLock { $0.context(of: to) }
        let known = source.state.withLock { $0.context(of: from) }
        var old = self.request(place, from, blocks, sourceView, known, source.session, reading)
        old.backupFrom = nil
        if let first = SetRoutes.primary(of: sourceView), first.disk != primary.disk {
            // Another member than the old blocks' primary has to have what that one has now.
            let answer = try ask(first, sourceView, place, from, count: 0, source, deadline) {
                $0.last?.number
            }
            guard case .content(let number) = answer else { return 0 }
            old.backupFrom = number
        }
        let request = CopyRequest(
            context: ChunkContext(
                set: new.set, epoch: view.configuration.epoch, session: target.session.id,
                truncation: parts.truncation, cuts: parts.cuts, permits: writing),
            chunk: new.chunk, block: to.blockInChunk,
            fileEnd: max(target.state.withLock { $0.size }, start + UInt64(blocks) * block),
            modified: metadata.writeTime(), source: old)
        guard parts.cuts.isEmpty, let number = try ask(primary, request, deadline) else { return 0 }
        routes.numbers { $0.wrote(new.set, number) }
        let copied = UInt64(blocks) * block
        target.state.withLock { state in
            for index in 0..<UInt32(blocks) {
                let block = FileBlock(rawValue: to.rawValue + index)
                state.poison(block)
                cache.withLock { $0.remove(target.inode, block) }
            }
            state.tail.note(start..<start + copied, known: state.attributes.size)
        }
        return copied
    }

    /// The number of the last new record; nil: it was refused, or nobody answered.
    private func ask(
        _ primary: DiskLocation, _ request: CopyRequest, _ deadline: Deadline
    ) throws(FileError) -> RecordNumber? {
        let answer = Monitor<Result<Frame, TransportError>?>(nil)
        pool.start(
            request.frame(), to: primary, for: .writing,
            timeout: deadline.bounded(Limits.requestTimeout)
        ) { result in answer.update { $0 = result } }
        let result = try answer.wait(deadline) { $0 }
        guard case .success(let frame) = result, let reply = try? WriteReply(frame),
            reply.status == .done
        else { return nil }
        return reply.number
    }
}
