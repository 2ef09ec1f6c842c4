// A master's disk in memory, which is done at once.

import Base
import LogStore

/// What happens at one change of a disk.
enum DiskFault: CaseIterable {
    /// It fails, and so does all after it (S4).
    case broken
    /// The file system has no room for a new file.
    case full
    /// The power fails before it, or in the middle of it.
    case powerBefore, powerWithin
}

/// A disk that keeps everything, and fails only where it is told to.
struct MemoryDisk {
    private(set) var files: [DiskFile: [UInt8]] = [:]
    /// At the change of this number, from 1.
    var fault: (change: Int, kind: DiskFault)?
    private(set) var changes = 0
    /// The bytes written, without the zeros that prepare a segment.
    private(set) var written = (checkpoints: 0, log: 0)

    mutating func flip(_ file: DiskFile, at offset: Int) { files[file]?[offset] ^= 1 }

    var inventory: DiskInventory {
        DiskInventory(
            files: files.keys.sorted().map { DiskFileSize(file: $0, size: files[$0]!.count) },
            capacity: 64 << 20)
    }
    /// Nil: the power has failed.
    mutating func perform(_ effect: DiskEffect) -> DiskResult? {
        if case .read = effect { return carryOut(effect) }
        changes += 1
        guard let fault, changes >= fault.change else { return carryOut(effect) }
        switch fault.kind {
        case .broken: return .failed(.system(errno: 5))
        case .full:
            guard case .create = effect else { return carryOut(effect) }
            return .failed(.noSpace)
        case .powerBefore: return nil
        case .powerWithin:
            if case .write(let operation, let file, let offset, let pieces, let durable) = effect {
                let bytes = Array(pieces.joined())
                let part = bytes.prefix(bytes.count / 1_024 * 512)
                _ = carryOut(
                    .write(operation, file, offset: offset, pieces: [part], durable: durable))
            }
            return nil
        }
    }
    private mutating func carryOut(_ effect: DiskEffect) -> DiskResult {
        switch effect {
        case .create(_, let file, let size):
            files[file] = [UInt8](repeating: 0, count: size)
        case .write(_, let file, var offset, let pieces, _):
            let length = pieces.reduce(0) { $0 + $1.count }
            if case .checkpoint = file { written.checkpoints += length }
            if case .segment = file, pieces.first?.first != 0 { written.log += length }
            for piece in pieces {
                let end = offset + piece.count
                if files[file, default: []].count < end {
                    files[file, default: []] += [UInt8](
                        repeating: 0, count: end - files[file, default: []].count)
                }
                files[file]?.replaceSubrange(offset..<end, with: piece)
                offset = end
            }
        case .sync: break
        case .read(_, let file, let offset, let length):
            let bytes = files[file] ?? []
            let end = min(bytes.count, offset + length)
            return .bytes(offset < end ? bytes[offset..<end] : [])
        case .remove(_, let file): files[file] = nil
        }
        return .done
    }
}
