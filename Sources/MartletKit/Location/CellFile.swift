// Cells by name: NAME.conf in ~/.config/martlet or /etc/martlet says where a cell is and which key
// it has, so that commands and fstab need no more than the name, or nothing where there is one.
//
//   # The cell of the office.
//   cell = 10.77.0.1,10.77.0.2,10.77.0.3
//   key = office.key
//
// Invariants:
//  1. What a command line or a variable says goes before files, the user's files before the host's.
//  2. A line that says nothing known is an error, never ignored.

import Base
import Glibc

package struct CellFile {
    package let name: String
    package let path: String
    /// As for --cell: a folder or hosts.
    package let cell: String
    /// Absolute; nil where the cell is a folder, which has its own.
    package let key: String?

    private static let suffix = ".conf"
    private static let fields = ["cell", "key"]

    /// Where they are looked for, the first one first.
    package static var folders: [String] {
        let own = variable("XDG_CONFIG_HOME") ?? variable("HOME").map { "\($0)/.config" }
        return (own.map { ["\($0)/martlet"] } ?? []) + ["/etc/martlet"]
    }
    private static func variable(_ name: String) -> String? {
        getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// The names of all cells, each once, ascending.
    package static var names: [String] {
        var names: Set<String> = []
        for folder in folders {
            for file in (try? LocalFile.names(in: folder.pathBytes).get()) ?? [] {
                let text = file.text
                guard text.hasSuffix(suffix), text.count > suffix.count else { continue }
                names.insert(String(text.dropLast(suffix.count)))
            }
        }
        return names.sorted()
    }

    /// The cell of a name; nil: there is none.
    package static func named(_ name: String) throws(MartletError) -> CellFile? {
        guard !name.isEmpty, !name.contains("/") else { return nil }
        let path = folders.map { "\($0)/\(name)\(suffix)" }.first(where: LocalFile.exists)
        guard let path else { return nil }
        return try CellFile(name, reading: path)
    }
    /// The one that is meant where none is named: `default`, or the only one.
    package static func usual() throws(MartletError) -> CellFile? {
        let names = names
        guard let name = names.contains("default") ? "default" : names.first,
            name == "default" || names.count == 1
        else { return nil }
        return try named(name)
    }

    private init(_ name: String, reading path: String) throws(MartletError) {
        var values: [String: String] = [:]
        for line in try TextFile(reading: path).lines {
            let words = line.content
            func wrong(_ reason: String) -> MartletError {
                MartletError(.usage, "\(path), line \(line.number): \(reason)")
            }
            let parts = words.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            guard parts.count == 2, !parts[1].trimmed.isEmpty else {
                throw wrong("'\(String(words.prefix(80)).printable)' is not NAME = VALUE")
            }
            let field = parts[0].trimmed
            guard Self.fields.contains(field) else {
                throw wrong(
                    "there is no setting '\(field.printable)'."
                        + NearestName.hint(for: field, of: Self.fields)
                )
            }
            guard values.updateValue(parts[1].trimmed.unquoted, forKey: field) == nil else {
                throw wrong("'\(field)' is said twice")
            }
        }
        guard let cell = values["cell"] else {
            throw MartletError(
                .usage, "\(path) does not say where the cell is: cell = HOST[:PORT],…, or a folder")
        }
        self.name = name
        self.path = path
        self.cell = cell
        let folder = String(path.prefix(upTo: path.lastIndex(of: "/") ?? path.startIndex))
        key = values["key"].map { $0.hasPrefix("/") ? $0 : "\(folder)/\($0)" }
    }
}
