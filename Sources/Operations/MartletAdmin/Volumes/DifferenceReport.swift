// The changes between two snapshots. They may not fit into memory, so they are printed in parts.

import Base
import MartletKit
package import VolumeTools

package struct DifferenceReport {
    private let changes: SpillList<PathChange>

    package init(_ changes: SpillList<PathChange>) { self.changes = changes }

    /// `print` receives whole lines, without the last line break.
    package func writeText(_ show: NameStyle, to print: (String) throws -> Void) throws {
        try changes.scanBatches { batch in
            try print(batch.map { Self.line($0, show) }.joined(separator: "\n"))
        }
    }

    package func writeJSON(to print: (String) throws -> Void) throws {
        let head = "{\n  \"schema\": 1,\n  \"changes\": ["
        var left = changes.count
        guard left > 0 else { return try print(head + "]\n}") }
        try print(head)
        try changes.scanBatches { batch in
            left -= batch.count
            let rows = batch.map { Self.row($0).encoded(indentedBy: 4) }
            try print(rows.joined(separator: ",\n") + (left > 0 ? "," : "\n  ]\n}"))
        }
    }

    private static func line(_ change: PathChange, _ show: NameStyle) -> String {
        let mark =
            switch change.action {
            case .added: "+"
            case .removed: "-"
            case .renamed: "R"
            case .modified: "M"
            }
        let slash = change.kind == .directory && change.path.count > 1 ? "/" : ""
        let paths = [change.oldPath, change.path].compactMap { $0.map { show($0.name + slash) } }
        return "\(mark) \(paths.joined(separator: " -> "))"
    }

    private static func row(_ change: PathChange) -> JSON {
        JSON([
            "id": change.path.name, "change": "\(change.action)", "kind": "\(change.kind)",
            "old_path": change.oldPath?.name,
        ])
    }
}
