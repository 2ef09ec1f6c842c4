// Times MartletKit's calls on small files, one after another, for tools/bench/features.

import Base
import MartletKit
import Platform

enum LibraryBench {
    /// Prints a line for each kind of call, with its name and the seconds for all files.
    static func run(_ cell: Cell, in directory: String, files: Int) throws {
        let paths = (0..<files).map { "\(directory)/\($0)" }
        func content(_ path: String) -> [UInt8] {
            Array(repeatElement(path.utf8, count: 64).joined())
        }
        func time(_ name: String, _ isRight: (String) throws -> Bool) throws {
            let start = BootClock.now()
            for path in paths where try !isRight(path) {
                fail("wrong result of \(name) for \(path)")
            }
            print(name, (BootClock.now() - start).seconds)
        }
        try time("write") { path in
            let file = try cell.open(path + ".new", [.write, .create])
            try file.write(content(path), at: 0)
            try file.close()
            return true
        }
        try time("rename") { path in
            try cell.rename(path + ".new", to: path)
            return true
        }
        try time("stat") { try cell.stat($0).size == UInt64(content($0).count) }
        try time("read") { try cell.open($0, .read).read(count: 1 << 16, at: 0) == content($0) }
        try time("remove") { path in
            try cell.remove(path)
            return true
        }
        if try !cell.list(directory).isEmpty { fail("\(directory) is not empty") }
        try cell.close()
    }
}
