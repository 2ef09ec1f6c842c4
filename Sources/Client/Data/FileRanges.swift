// fallocate: reserving and zeroing ranges of a file.

package import Base
import ClientMetadata
package import ClientSessions
import Platform
import Wire

extension FileEditor {
    private static let zeros = [UInt8](repeating: 0, count: 1 << 20)

    /// Zeroes a range, or checks that the cell has space for it. Extends the file to cover the
    /// range unless `keepsSize`. Errors: badHandle, noSpace, interrupted, and those of writing.
    package func allocate(
        _ file: OpenFile, _ range: Range<UInt64>, isZeroed: Bool, keepsSize: Bool,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        guard file.options.write else { throw .badHandle }
        // The size decides what is stored, so it must include the changes of other clients.
        try data.files.validate(file.node, maxAge: .zero, deadline(cancellation))
        if !file.node.flags.isDisjoint(with: isZeroed ? .settable : .immutable) {
            throw .notPermitted
        }
        if isZeroed {
            file.node.note { $0.writes.notePunch() }
            try clear(file, range, cancellation)
        } else {
            let size = file.node.size
            let new = range.clamped(to: min(size, range.upperBound)..<range.upperBound).count
            if new > 0, try metadata.ask(.statistics(), deadline(cancellation)).free < UInt64(new) {
                throw .noSpace
            }
        }
        if !keepsSize { try lengthen(file, to: range.upperBound, deadline(cancellation)) }
    }

    /// Overwrites the allocated chunks of a range with zeros, which compress to almost nothing.
    private func clear(
        _ file: OpenFile, _ range: Range<UInt64>, _ cancellation: Cancellation?
    ) throws(FileError) {
        let deadline = deadline(cancellation)
        // The chunks of unsent writes may not be allocated yet.
        try data.flusher.settle(file.node, deadline)
        if mustOrderOverwrite(through: file, at: range.lowerBound, isPunch: true) {
            try orderOverwrites(through: file, deadline)
        }
        let end = min(range.upperBound, file.node.inspect { $0.size })
        let chunk = UInt64(Limits.chunk)
        var offset = range.lowerBound
        while offset < end {
            let next = min(end, (offset / chunk + 1) * chunk)
            if try data.files.isUnallocated(UInt32(offset / chunk), of: file.node, deadline) {
                offset = next
                continue
            }
            let count = min(Int(next - offset), Self.zeros.count)
            // A typed throw can't pass through the closure.
            let written = Self.zeros.withUnsafeBytes { zeros in
                Result { () throws(FileError) in
                    try writeSome(
                        file, at: offset, UnsafeRawBufferPointer(rebasing: zeros[..<count]),
                        appends: false, cancellation
                    ).count
                }
            }
            offset += UInt64(try written.get())
        }
    }

    private func lengthen(
        _ file: OpenFile, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) {
        let node = file.node
        let turn = try data.gate.begin(node, .upTo(size), deadline)
        defer { data.gate.end(turn) }
        if turn.isInVolume { noteWriter(of: node) }
        try prepareGap(in: node, upTo: size, deadline)
        while node.size < size {
            try data.flusher.settle(node, deadline)
            try data.gate.ensureWritable(node, deadline)
            _ = try data.flusher.extend(node, to: size, deadline)
        }
    }
}
