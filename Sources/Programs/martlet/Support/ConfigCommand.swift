// `martlet config`: the selected cell, and the source of that setting.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

struct ConfigCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config", abstract: "Show the selected cell and the source of that setting.",
        discussion: """
            A file NAME.conf in ~/.config/martlet or /etc/martlet describes a cell with the lines \
            `cell = HOST,…` and `key = FILE`. Options override environment variables, which \
            override these files.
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
                told.map { JSON(["value": $0.value, "from": $0.from]) } ?? .null
            }
            let list = cells.map {
                JSON(["name": $0.name, "file": $0.path, "cell": $0.cell, "key": $0.key])
            }
            return print(json: [
                "cell": value(found?.cell), "key": value(found?.key), "cells": list,
            ])
        }
        var rows = [["SETTING", "VALUE", "FROM"]]
        rows.append(["cell", found?.cell.value ?? "-", found?.cell.from ?? "not set"])
        if let key = found?.key { rows.append(["key", key.value, key.from]) }
        let names = [["NAME", "CELL", "FILE"]] + cells.map { [$0.name, $0.cell, $0.path] }
        print(table(rows) + (cells.isEmpty ? "" : "\n\n" + table(names)))
    }
}
