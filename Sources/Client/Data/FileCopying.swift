// copy_file_range. Whole chunks are shared where that is possible. Otherwise, whole blocks whose
// target has never been written are copied by the chunk servers. All other bytes, and copies that
// the servers refuse, pass through this client.
//
// Invariant: when a call returns, the file contains the bytes that it reports, and its size covers
// them.

package import Base
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

extension FileEditor {
    private static let piece = 1 << 20

    /// Copies up to `count` bytes. Returns their number, or 0 at the end of the source. `most`
    /// limits the bytes that are not shared, so that the caller can be killed between calls.
    /// Errors: badHandle, and those of reading and writing if nothing was copied.
    package func copy(
        _ source: OpenFile, from offset: UInt64, to target: OpenFile, at start: UInt64,
        count: UInt64, most: UInt64 = 64 << 20, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> UInt64 {
        guard source.options.read, target.options.write else { throw .badHandle }
        guard start < Limits.fileSize else { throw .tooLarge }
        let deadline = deadline(cancellation)
        try data.files.validate(source.node, deadline)
        try data.files.validate(target.node, deadline)
        if target.node.flags.contains(.immutable) { throw .notPermitted }
        // The servers can copy only data that they have.
        try data.flusher.settle(source.node, deadline)
        let size = source.node.size
        guard offset < size else { return 0 }
        var count = min(count, size - offset, Limits.fileSize - start)
        if offset == start {
            let shared = try share(start..<start + count, of: source, with: target, deadline)
            if shared > 0 { return shared }
            // The next call can then begin with a whole chunk.
            count = min(count, UInt64(Limits.chunk) - start % UInt64(Limits.chunk))
        }
        count = min(count, most)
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
        // In a volume all bytes pass through the client, so this call spends no allowance.
        let turn = try beginWrite(through: target, at: start, .by(0), writes: false, deadline)
        defer { data.gate.end(turn) }
        let truncation = node.note { state in
            state.writes.noteStart(at: start, size: state.size, isClean: state.buffer.isClean)
            return state.map.truncation
        }
        var done: UInt64 = 0
        do throws(FileError) {
            while done < count {
                let copied = try data.copier.copyOnServer(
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
        if source.node.flags.contains(.sparse) { node.note { $0.writes.notePunch() } }
        try end(node, at: start + done)
        // A truncation by another client may have discarded the blocks.
        return node.inspect { $0.map.truncation } == truncation ? done : 0
    }

    /// Commits the new size and mtime, even if the caller is being killed.
    private func end(_ node: OpenInode, at end: UInt64) throws(FileError) {
        let deadline = Deadline(Limits.commandDeadline)
        while try !data.flusher.extend(node, to: end, deadline) {
            try data.flusher.settle(node, deadline)
        }
    }

    /// Copies up to the next block boundary of the source, or one piece if already at a boundary.
    package func copyThroughClient(
        _ source: OpenFile, _ offset: UInt64, to target: OpenFile, _ start: UInt64, count: UInt64,
        _ cancellation: Cancellation?
    ) throws(FileError) -> UInt64 {
        let rest = offset % UInt64(Limits.block)
        let next = rest == 0 ? UInt64(Self.piece) : UInt64(Limits.block) - rest
        var failure: FileError?
        let bytes = [UInt8](unsafeUninitializedCapacity: Int(min(count, next))) { buffer, filled in
            do throws(FileError) {
                let room = UnsafeMutableRawBufferPointer(buffer)
                if locks.hasLost(source.id) { throw .io }
                filled = try data.reader.read(
                    source, at: offset, into: room, isDirect: false, deadline(cancellation))
            } catch {
                failure = error
            }
        }
        if let failure { throw failure }
        // The source was truncated meanwhile.
        guard !bytes.isEmpty else { throw .io }
        let written = bytes.withUnsafeBytes { raw in
            Result { () throws(FileError) in
                try writeSome(target, at: start, raw, appends: false, cancellation).count
            }
        }
        return UInt64(try written.get())
    }
}
