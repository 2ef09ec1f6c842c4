// `martlet cat`.

import ArgumentParser
import Base
import Client
import Glibc
import MartletKit

struct Cat: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cat", abstract: "Write files of the cell to standard output.")

    @Argument(help: "Absolute paths in the cell; - is standard input.")
    var paths: [String]
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map { (text) throws(MartletError) in
            text == "-" ? nil : try RemotePath(text)
        }
        let fileSystem = try cell.connect("cat", forFiles: true)
        defer { fileSystem.close() }
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 20, alignment: 4_096)
        defer { buffer.deallocate() }
        for path in paths {
            guard let path else {
                try Self.copyInput(buffer)
                continue
            }
            let found = try path.resolve(in: fileSystem)
            guard found.kind == .file else {
                throw MartletError(
                    file: found.kind == .directory ? .isDirectory : .invalid, path.text)
            }
            let file = try attempt(path.text) { () throws(FileError) in
                try fileSystem.open(found.inode, options: OpenOptions(read: true)).0
            }
            defer { fileSystem.release(file) }
            var offset: UInt64 = 0
            while true {
                let count = try attempt(path.text) { () throws(FileError) in
                    try fileSystem.read(file, at: offset, into: buffer)
                }
                if count == 0 { break }
                try StandardOutput.write(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
                offset += UInt64(count)
            }
        }
    }

    private static func copyInput(
        _ buffer: UnsafeMutableRawBufferPointer
    ) throws(MartletError) {
        while true {
            let count = Glibc.read(0, buffer.baseAddress, buffer.count)
            if count == 0 { return }
            if count > 0 {
                try StandardOutput.write(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
            } else if errno == EAGAIN {
                _ = isReady(0, for: POLLIN)
            } else if errno != EINTR {
                throw MartletError(errno: errno, "standard input")
            }
        }
    }
}
