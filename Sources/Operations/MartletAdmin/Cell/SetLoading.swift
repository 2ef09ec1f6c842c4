// Fetches the replica sets that a report needs, and no others.

package import Base
package import MartletKit
import Placement
import Supervisor
import VolumeTools
package import Wire

/// Answers the queries about sets. `Admin` asks the leader.
package protocol SetSource {
    func reply(to query: CellQuery, _ what: String) throws(MartletError) -> CellReply
    func map(after last: SetID) throws(MartletError) -> SetMap
}

extension SetSource {
    func forEachMapPage(_ body: ([SetStatus]) -> Void) throws(MartletError) {
        var last = SetID(rawValue: 0)
        while true {
            let page = try map(after: last)
            body(page.sets)
            guard !page.isLast, let next = page.sets.last else { return }
            last = next.id
        }
    }

    /// Concatenates the pages of a query. `page` returns nil for a reply of the wrong kind.
    fileprivate func pages<Item>(
        _ query: (SetID) -> CellQuery, _ page: (CellReply) -> (items: [Item], next: SetID?)?
    ) throws(MartletError) -> [Item] {
        var items: [Item] = []
        var cursor = SetID(rawValue: 0)
        while true {
            guard let page = page(try reply(to: query(cursor), "sets")),
                page.next.map({ $0 > cursor }) ?? true
            else {
                throw MartletError(file: .io, "sets")
            }
            items += page.items
            guard let next = page.next else { return items }
            cursor = next
        }
    }
}

extension [SetSelection] {
    package static func named(_ sets: [SetID]) -> [SetSelection] {
        stride(from: 0, to: sets.count, by: Limits.mappedSets).map {
            .named([SetID](sets[$0...].prefix(Limits.mappedSets)))
        }
    }

    /// Selects the sets that have a present or future member on the servers.
    package static func on(_ servers: [ServerStatus]) -> [SetSelection] {
        servers.flatMap(\.disks).map { .disk($0.disk) }
    }
}

extension CellOverview {
    /// The overview with the selected sets in addition to those that it has.
    package func loading(
        _ selections: [SetSelection], from source: some SetSource
    ) throws(MartletError) -> CellOverview {
        guard !hasAllSets, !selections.isEmpty else { return self }
        var all = sets
        for selection in selections {
            let query = { CellQuery.sets(selection, after: $0) }
            let selected = try source.pages(query) {
                if case .sets(let sets, let next) = $0 { (sets, next) } else { nil }
            }
            all += try addingGroups(to: selected, from: source)
        }
        var loaded = self
        loaded.replaceSets(all)
        return loaded
    }

    /// The groups with these identifiers or columns, in ascending order.
    func groups(of ids: [SetID], from source: some SetSource) throws(MartletError) -> [GroupStatus]
    {
        guard storage.isEnabled else { return [] }
        var found: [SetID: GroupStatus] = [:]
        for page in ids.batches(of: GroupStatus.page) {
            guard case .groups(let groups) = try source.reply(to: .groups(page), "groups") else {
                throw MartletError(file: .io, "groups")
            }
            for group in groups { found[group.id] = group }
        }
        return found.values.sorted { $0.id < $1.id }
    }

    func addingGroups(to sets: [SetStatus], from source: some SetSource) throws(MartletError)
        -> [SetStatus]
    {
        let candidates = sets.filter { $0.isFull && $0.configuration.goal == 1 }.map(\.id)
        var byColumn: [SetID: [GroupStatus]] = [:]
        for group in try groups(of: candidates, from: source) {
            for column in group.columns { byColumn[column.set, default: []].append(group) }
        }
        guard !byColumn.isEmpty else { return sets }
        return sets.map { old in
            var set = old
            set.groups = byColumn[set.id] ?? []
            return set
        }
    }

    /// What the first matching set of a selection is waiting for. Only the first page is searched,
    /// because commands poll this.
    func blocker(
        _ source: some SetSource, in selection: SetSelection = .irregular,
        where matches: (SetStatus) -> Bool
    ) throws(MartletError) -> String? {
        let reply = try hasAllSets ? nil : source.reply(to: .sets(selection, after: .none), "sets")
        guard case .sets(let page, _)? = reply else { return blocker(of: sets.filter(matches)) }
        return blocker(of: page.filter(matches))
    }

    /// Checks every set of the map and keeps the irregular ones. Returns the number checked.
    mutating func scan(_ source: some SetSource) throws(MartletError) -> Int {
        guard !hasAllSets else { return sets.count }
        let check = check
        var (kept, count) = ([SetStatus](), 0)
        try source.forEachMapPage { page in
            count += page.count
            kept += page.filter(check.isIrregular)
        }
        replaceSets(try addingGroups(to: kept, from: source))
        return count
    }

    /// The faults of all sets, in ascending order.
    func setFaults(from source: some SetSource) throws(MartletError) -> [SetFault] {
        guard !hasAllSets else { return sets.compactMap(check.fault) }
        return try source.pages(CellQuery.faults) {
            if case .faults(let faults, let next) = $0 { (faults, next) } else { nil }
        }
    }

    private var check: CellCheck { CellCheck(goal: cellGoal, in: view) }
}
