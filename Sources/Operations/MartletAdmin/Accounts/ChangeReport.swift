// The changes at or below a path: as a list, as lines for a follower, and counted by their authors.

package import Base
package import MartletKit

/// Formats single changes. It looks up the name of each user once.
package struct ChangeLines {
    fileprivate static let headings = ["TIME", "CHANGE", "USER", "PROGRAM", "HOST", "KEY", "PATH"]
    private static let widths = [19, 11, 8, 12, 12, 8, 0]

    fileprivate var names = OwnerNames()

    package init() {}

    /// A line of JSON, or of text with fixed columns.
    package mutating func line(_ change: FileChange, asJSON: Bool, _ show: NameStyle) -> String {
        learn(change)
        guard !asJSON else { return (JSON(["schema": 1]) + json(change)).encoded() }
        return zip(columns(change, show), Self.widths).map { text, width in
            text + String(repeating: " ", count: max(0, width - text.count))
        }.joined(separator: "  ")
    }

    fileprivate mutating func learn(_ change: FileChange) {
        if let user = change.user { names.learn(.user(user)) }
    }

    fileprivate func columns(_ change: FileChange, _ show: NameStyle) -> [String] {
        let (record, origin) = (change.record, change.record.origin)
        func text(_ name: String) -> String { cell(name, show) }
        func place(_ path: [UInt8]?) -> String {
            guard let path else { return "(elsewhere)" }
            return text((record.fileKind == .directory ? path.appending([]) : path).name)
        }
        var path = place(record.path)
        if record.kind.hasSource {
            path = place(record.source) + (record.kind == .moved ? " -> " : " <-> ") + path
        }
        if let new = record.permissions { path += " (\(new.octalMode) \(new.user):\(new.group))" }
        return [
            Amounts.local(record.time), change.kind.rawValue,
            origin.user.map { names.text(.user($0)) } ?? "-", text(origin.program.name),
            text(origin.host.name), text(origin.key), path,
        ]
    }

    fileprivate func json(_ change: FileChange) -> JSON {
        let (record, origin) = (change.record, change.record.origin)
        func known(_ name: String) -> String? { name.isEmpty ? nil : name }
        let permissions = record.permissions.map {
            JSON(["mode": $0.octalMode, "user": $0.user, "group": $0.group])
        }
        return JSON([
            "id": record.number, "time": Amounts.time(record.time), "change": change.kind.rawValue,
            "path": record.path?.name, "old_path": record.source?.name,
            "abridged": record.isAbridged, "kind": "\(record.fileKind)", "inode": change.inode,
            "permissions": permissions, "user": origin.user,
            "user_name": origin.user.flatMap { names[.user($0)] },
            "program": known(origin.program.name), "host": known(origin.host.name),
            "key": change.key, "client": known(origin.client),
        ])
    }
}

package struct ChangeReport: Report {
    /// Oldest first.
    private var changes: [FileChange] = []
    private var count = 0
    private var lines = ChangeLines()
    private let coverage: JSON

    /// Reads the feed up to the present, and keeps the newest `limit` changes.
    package init(_ feed: inout ChangeFeed, limit: Int = .max) throws(MartletError) {
        var (changes, count) = ([FileChange](), 0)
        try feed.forEachPresent { change in
            if changes.count / 2 >= limit { changes.removeFirst(limit) }
            changes.append(change)
            count += 1
        }
        (self.changes, self.count, coverage) = (changes.suffix(limit), count, feed.coverage)
        for change in self.changes { lines.learn(change) }
    }

    package func text(_ show: NameStyle) -> String {
        guard !changes.isEmpty else { return "no changes" }
        return table([ChangeLines.headings] + changes.map { lines.columns($0, show) })
    }

    package var json: JSON {
        coverage + JSON(["count": count, "changes": changes.map(lines.json)])
    }
}

package struct ChangeCountReport: Report {
    package enum Grouping: String, CaseIterable, Sendable { case user, host, program, key }

    private struct Group {
        /// Empty if it is unknown.
        var id: String
        var user: FileOwner?
        var counts: [FileChange.Kind: Int] = [:]
        var total = 0
        var last = Timestamp.zero
    }

    private let grouping: Grouping
    /// The most active first.
    private let groups: [Group]
    private let names: OwnerNames
    private let coverage: JSON

    package init(_ feed: inout ChangeFeed, by grouping: Grouping) throws(MartletError) {
        var found: [String: Group] = [:]
        try feed.forEachPresent { change in
            let origin = change.record.origin
            let id =
                switch grouping {
                case .user: origin.user.map { "\($0)" } ?? ""
                case .host: origin.host.name
                case .program: origin.program.name
                case .key: origin.key
                }
            var group = found.removeValue(forKey: id) ?? Group(id: id)
            if grouping == .user { group.user = origin.user.map(FileOwner.user) }
            group.counts[change.kind, default: 0] += 1
            (group.total, group.last) = (group.total + 1, max(group.last, change.record.time))
            found[id] = group
        }
        (self.grouping, coverage) = (grouping, feed.coverage)
        groups = found.values.sorted { ($1.total, $0.id) < ($0.total, $1.id) }
        names = OwnerNames(of: groups.compactMap(\.user))
    }

    package func text(_ show: NameStyle) -> String {
        guard !groups.isEmpty else { return "no changes" }
        let kinds = FileChange.Kind.allCases.filter { kind in
            kind != .exchanged || groups.contains { $0.counts[kind] != nil }
        }
        let head = [grouping.rawValue, "changes"] + kinds.map(\.rawValue) + ["last"]
        let rows = groups.map { group -> [String] in
            let name = group.user.map(names.text) ?? cell(group.id, show)
            let counts = kinds.map { "\(group.counts[$0] ?? 0)" }
            return [name, "\(group.total)"] + counts + [Amounts.local(group.last)]
        }
        return table([head.map { $0.uppercased() }] + rows)
    }

    package var json: JSON {
        let list = groups.map { group -> JSON in
            let counts = FileChange.Kind.allCases.map {
                ($0.rawValue, (group.counts[$0] ?? 0).json)
            }
            return JSON([
                "id": group.id.isEmpty ? nil : group.id, "name": group.user.flatMap { names[$0] },
                "changes": group.total, "last": Amounts.time(group.last),
            ]) + .object(counts)
        }
        return coverage + JSON(["by": grouping.rawValue, "authors": list])
    }
}

/// A name with control characters is quoted in a pipe too, so that it cannot forge a record.
private func cell(_ name: String, _ show: NameStyle) -> String {
    guard !name.isEmpty else { return "-" }
    return name.pathBytes.contains { $0 < 0x20 } ? name.shellQuoted : show(name)
}

extension ChangeFeed {
    /// What the history lacks, each with its remedy.
    package var gaps: [String] {
        let missing = unrecordedPaths.map { path in
            "\(path.text) keeps no history of \(start.volumes > 0 ? "its own" : "changes"); "
                + "`martlet volume set VOLUME --changes 90d` "
                + "turns it on, and `martlet volume create` makes a directory a volume"
        }
        let late = start.completeSince.map {
            "the history is complete only since \(Amounts.local($0))"
        }
        return missing + [late].compactMap(\.self)
    }

    var coverage: JSON {
        JSON([
            "schema": 1, "path": shownPath.name, "unrecorded": unrecordedPaths.map(\.text),
            "complete_since": start.completeSince.map(Amounts.time),
        ])
    }
}

extension ChangeRecord.Permissions {
    fileprivate var octalMode: String {
        String(String(0o10000 + mode & 0o7777, radix: 8).dropFirst())
    }
}
