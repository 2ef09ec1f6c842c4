// The changes between two snapshots.

import Base
package import MartletKit
package import VolumeTools

package struct DifferenceReport: Report {
    private let changes: [PathChange]

    package init(_ changes: [PathChange]) { self.changes = changes }

    package func text(_ show: NameStyle) -> String {
        changes.map { change in
            let mark =
                switch change.action {
                case .added: "+"
                case .removed: "-"
                case .renamed: "R"
                case .modified: "M"
                }
            let slash = change.kind == .directory && change.path.count > 1 ? "/" : ""
            let paths = [change.oldPath, change.path].compactMap {
                $0.map { show($0.name + slash) }
            }
            return "\(mark) \(paths.joined(separator: " -> "))"
        }.joined(separator: "\n")
    }

    package var json: JSON {
        let rows = changes.map {
            JSON([
                "id": $0.path.name, "change": "\($0.action)", "kind": "\($0.kind)",
                "old_path": $0.oldPath?.name,
            ])
        }
        return JSON(["schema": 1, "changes": rows])
    }
}
