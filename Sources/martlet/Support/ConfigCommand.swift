// `martlet config`: which cell commands talk to, and who says so.

import ArgumentParser
import MartletAdmin
import MartletKit

struct ConfigCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config", abstract: "Show which cell commands talk to, and who says so.",
        discussion: """
            NAME.conf in ~/.config/martlet or /etc/martlet names a cell: `cell = HOST,…` and \
            `key = FILE`. Options go before variables, these before files.
            """)

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let found = try cell.choice()
        let cells = CellFile.names.compactMap { name -> CellFile? in
            do throws(MartletError) {
                return try CellFile.named(name)
            } catch {
                write(error: "martlet: warning: \(error.message)")
                return nil
            }
        }
        guard !json else {
            func value(_ told: CellChoice.Told?) -> JSON {
                told.map { .object([("value", .string($0.value)), ("from", .string($0.from))]) }
                    ?? .null
            }
            let list = cells.map { cell in
                JSON.object([
                    ("name", .string(cell.name)), ("file", .string(cell.path)),
                    ("cell", .string(cell.cell)), ("key", cell.key.map { .string($0) } ?? .null),
                ])
            }
            return print(
                JSON.object([
                    ("schema", .integer(1)), ("cell", value(found?.cell)),
                    ("key", value(found?.key)), ("cells", .array(list)),
                ]).encoded(indented: true))
        }
        var rows = [["SETTING", "VALUE", "FROM"]]
        rows.append(["cell", found?.cell.value ?? "-", found?.cell.from ?? "not set"])
        if let key = found?.key { rows.append(["key", key.value, key.from]) }
        let names = [["NAME", "CELL", "FILE"]] + cells.map { [$0.name, $0.cell, $0.path] }
        print(table(rows) + (cells.isEmpty ? "" : "\n\n" + table(names)))
    }
}
