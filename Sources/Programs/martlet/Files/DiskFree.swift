// `martlet df`.

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Wire

struct DiskFree: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "df", abstract: "Show the capacity and the free space of the cell.")

    @Flag(name: .short, help: "Print sizes in KiB, MiB and so on.")
    var human = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let fileSystem = try cell.admin("df", needs: .anyKey).fileSystem
        defer { fileSystem.close() }
        let found = try attempt("df") { () throws(FileError) in try fileSystem.statistics() }
        let used = found.capacity - min(found.capacity, found.free)
        if json {
            return print(json: [
                "capacity": found.capacity, "used": used, "free": found.free, "files": found.files,
            ])
        }
        func size(_ bytes: UInt64) -> String {
            human || isatty(1) == 1 ? Amounts.human(bytes) : "\(bytes)"
        }
        let share =
            found.capacity == 0
            ? "-" : Amounts.decimal(100 * Double(used) / Double(found.capacity), places: 0) + "%"
        print(
            table([
                ["CAPACITY", "USED", "FREE", "USE", "FILES"],
                [size(found.capacity), size(used), size(found.free), share, "\(found.files)"],
            ]))
    }
}
