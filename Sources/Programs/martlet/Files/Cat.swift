// `martlet cat`.

import ArgumentParser
import Glibc
import MartletKit

struct Cat: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cat", abstract: "Write files to standard output.")

    @Argument(help: "Absolute paths in the cell; - is standard input.")
    var paths: [String]
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let paths = try paths.map { $0 == "-" ? nil : try RemotePath($0) }
        let cell = try cell.open("cat")
        defer { cell.disconnect() }
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 20, alignment: 4_096)
        defer { buffer.deallocate() }
        for path in paths {
            guard let path else {
                try Self.copyInput(buffer)
                continue
            }
            let file = try cell.open(path.argument)
            defer { try? file.close() }
            var offset: UInt64 = 0
            while case let count = try file.read(into: buffer, at: offset), count > 0 {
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
