// The changes that users make to the files of a coded cell, in random order.

import Base
import Client
import FileTree
import MasterState

extension CodedCell {
    /// One change to a live file. The model has its result.
    func changeFile() {
        guard let number = files.keys.sorted().randomElement(using: &random),
            let file = files[number]
        else { return }
        let (size, kind) = (file.content.count, random.below(6))
        let offset = random.below(size)
        perform(writer) { [self] program in
            let open = try program.open(number, in: root)
            defer { program.files.release(open) }
            switch kind {
            case 0: try write(offset..<min(size, offset + 100), of: number, through: open)
            case 1: try write(0..<max(1, size / 10 * 9), of: number, through: open)
            case 2: try write(size..<size + 1 + min(size, 300_000), of: number, through: open)
            case 3: try write(size + 70_000..<size + 71_000, of: number, through: open)
            case 4:
                try program.resize(file.inode, to: size / 2 + 1 + offset / 2)
                resizeModel(number, to: size / 2 + 1 + offset / 2)
            default:
                // As an editor does that saves in place.
                try program.resize(file.inode, to: 0)
                resizeModel(number, to: 0)
                try write(0..<size / 2 + 1 + offset, of: number, through: open)
            }
            try program.files.close(open, by: 0)
        }
    }

    /// Returns the removed file. The last one stays.
    @discardableResult func removeFile() -> File? {
        guard files.count > 1, let number = files.keys.sorted().randomElement(using: &random) else {
            return nil
        }
        perform(writer) { [self] program in
            try program.files.unlink(root, Program.name(number))
            try program.files.syncAll()
        }
        return files.removeValue(forKey: number)
    }

    /// All layers of a file, newest first.
    func layers(of file: File) -> [ChunkLayer] { metadata?.tree.layers(of: file.inode) ?? [] }
}
