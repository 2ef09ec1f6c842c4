// Named cells. NAME.conf in ~/.config/martlet or /etc/martlet holds the address and the key file of
// a cell. Commands and fstab then need only the name, or nothing if there is one cell.
//
//   # The cell of the office.
//   cell = 10.77.0.1,10.77.0.2,10.77.0.3
//   key = office.key
//
// Invariants:
//  1. Options and variables override files, and the user's files override the host's.
//  2. An unknown line is an error.

import Base

package struct CellFile {
    package let name: String
    package let path: String
    /// As for --cell: a folder or hosts.
    package let cell: String
    /// An absolute path. May be nil for a cell folder, which contains a key.
    package let key: String?

    private static let suffix = ".conf"
    private static let fields = ["cell", "key"]

    /// The directories to search, in order of precedence.
    package static var folders: [String] {
        let own =
            environmentVariable("XDG_CONFIG_HOME")
            ?? environmentVariable("HOME").map { "\($0)/.config" }
        return (own.map { ["\($0)/martlet"] } ?? []) + ["/etc/martlet"]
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

    /// The cell with this name, if any.
    package static func named(_ name: String) throws(MartletError) -> CellFile? {
        guard !name.isEmpty, !name.contains("/") else { return nil }
        let path = folders.map { "\($0)/\(name)\(suffix)" }.first(where: LocalFile.exists)
        guard let path else { return nil }
        return try CellFile(name, reading: path)
    }
    /// The default cell: the one named `default`, or the only one.
    package static func usual() throws(MartletError) -> CellFile? {
        let names = names
        guard let name = names.contains("default") ? "default" : names.first,
            name == "default" || names.count == 1
        else { return nil }
        return try named(name)
    }

    private init(_ name: String, reading path: String) throws(MartletError) {
        var values: [String: String] = [:]
        for line in try TextFile(reading: path, failure: .usage).lines {
            let words = line.content
            func wrong(_ reason: String) -> MartletError {
                MartletError(.usage, "\(path), line \(line.number): \(reason)")
            }
            let parts = words.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            guard parts.count == 2, !parts[1].trimmed.isEmpty else {
                throw wrong(
                    "'\(String(words.prefix(80)).printable)' is not of the form NAME = VALUE")
            }
            let field = parts[0].trimmed.lowercased()
            guard Self.fields.contains(field) else {
                throw wrong(
                    "unknown setting '\(field.printable)'."
                        + NearestName.hint(for: field, of: Self.fields)
                )
            }
            guard values.updateValue(parts[1].trimmed.unquoted, forKey: field) == nil else {
                throw wrong("'\(field)' is set twice")
            }
        }
        guard let cell = values["cell"] else {
            throw MartletError(
                .usage, "\(path) names no cell; add cell = HOST[:PORT],… or cell = FOLDER")
        }
        self.name = name
        self.path = path
        self.cell = cell
        let folder = String(path.prefix(upTo: path.lastIndex(of: "/") ?? path.startIndex))
        key = values["key"].map { $0.hasPrefix("/") ? $0 : "\(folder)/\($0)" }
    }
}
