// The list of deleted files, and the result of a restore.

package import Base
package import MartletKit
package import VolumeTools

package struct DeletedReport: Report {
    private let items: [RemovalHistory.Item]
    private let prefix: PathNames

    /// `prefix` precedes each path.
    package init(_ items: [RemovalHistory.Item], below prefix: PathNames) {
        (self.items, self.prefix) = (items, prefix)
    }

    private func path(_ item: RemovalHistory.Item) -> String {
        RemotePath(names: prefix + item.names).text
    }

    package func text(_ show: NameStyle) -> String {
        guard !items.isEmpty else { return "no deleted files" }
        let rows = items.map { item -> [String] in
            let origin = item.entry.origin
            return [
                Amounts.local(item.entry.file.time), Amounts.mode(item.attributes),
                item.attributes.kind == .file ? Amounts.human(item.attributes.size) : "-",
                "\(item.removal)", origin.remover.map { "\($0.user)" } ?? "-",
                origin.remover.map { "\(show($0.program.name))[\($0.process)]" } ?? "-",
                origin.session == .none ? "-" : "\(origin.session)",
                item.isTemporary ? "temporary" : origin.isReplaced ? "replaced" : "-",
                show(path(item)),
            ]
        }
        return table(
            [["DELETED", "MODE", "SIZE", "REMOVAL", "USER", "PROCESS", "CLIENT", "NOTE", "PATH"]]
                + rows)
    }

    package var json: JSON {
        let rows = items.map { item in
            let origin = item.entry.origin
            let remover = JSON([
                "client": origin.session.rawValue, "label": origin.client,
                "user": origin.remover?.user,
                "process": origin.remover?.process, "program": origin.remover?.program.name,
            ])
            return JSON([
                "id": path(item), "deleted": Amounts.time(item.entry.file.time),
                "kind": "\(item.attributes.kind)", "size": item.attributes.size,
                "modified": Amounts.time(item.attributes.modified), "removal": item.removal,
                "temporary": item.isTemporary, "replaced": origin.isReplaced,
                "removed_by": origin.session == .none ? nil : remover,
            ])
        }
        return JSON(["schema": 1, "entries": rows])
    }
}

package struct UndeleteReport: Report {
    /// The most restored paths in the text, unless it is that of a dry run.
    private static let namedPaths = 100

    private let result: DeletedFiles.Restoration
    private let isDryRun: Bool

    package init(_ result: DeletedFiles.Restoration, isDryRun: Bool) {
        (self.result, self.isDryRun) = (result, isDryRun)
    }

    package func skipped(_ reason: DeletedFiles.SkipReason) -> [String] {
        result.skipped.filter { $0.reason == reason }.map(\.path.name)
    }

    package func text(_ show: NameStyle) -> String {
        let (restored, skipped) =
            isDryRun ? ("would restore", "would skip") : ("restored", "skipped")
        var lines = result.restored.prefix(isDryRun ? .max : Self.namedPaths).map {
            "\(restored) \(show($0.name))"
        }
        if result.restored.count > lines.count {
            lines.append("and \(result.restored.count - lines.count) more")
        }
        lines += result.skipped.map { "\(skipped) \(show($0.path.name)): \($0.reason.text)" }
        lines += result.failures.map { "failed \(show($0.error.message))" }
        var summary = "\(restored) \(result.restored.count) objects"
        if lines.isEmpty { summary += "; nothing is left to restore" }
        if !result.skipped.isEmpty { summary += "; \(skipped) \(result.skipped.count)" }
        if result.earlier > 0 { summary += "; \(result.earlier) of other removals stay deleted" }
        return (lines + [summary]).joined(separator: "\n")
    }

    package var json: JSON {
        JSON([
            "schema": 1, "restored": result.restored.count, "skipped": skipped(.exists),
            "failures": result.failures.map {
                JSON(["id": $0.path.name, "message": $0.error.message])
            },
            "paths": result.restored.map(\.name), "temporary": skipped(.temporary),
            "denied": skipped(.denied), "other_removals": result.earlier, "dry_run": isDryRun,
        ])
    }
}

extension DeletedFiles.SkipReason {
    fileprivate var text: String {
        switch self {
        case .exists: "the path is in use"
        case .temporary: "a journal, lock or temporary file (--all includes it)"
        case .denied: "permission denied"
        }
    }
}
