// The commands that create, replace and end groups, and the limit of shards on a host (E8).

package import Base
package import FileTree

extension MasterState {
    private var countsServers: Bool { tree.stripes.settings?.countsServers ?? false }

    /// The hosts of the cell's disks, without the servers that are leaving.
    package func hosts(countsServers: Bool? = nil, without leaving: [ServerID] = []) -> HostMap {
        let servers = cluster.disks.filter { !leaving.contains($0.server) }
        return hosts(of: servers.map(\.id), countsServers: countsServers ?? self.countsServers)
    }

    private func hosts(of disks: [DiskID], countsServers: Bool) -> HostMap {
        let servers = disks.compactMap { cluster.disk($0).flatMap { cluster.server($0.server) } }
        return HostMap(servers.map { ($0.id, $0.address) }, countsServers: countsServers)
    }

    /// The hosts that a code would have if it were set now.
    package var hostsForNewCode: (map: HostMap, areServers: Bool) {
        let isOneMachine = hosts(countsServers: false).diskCounts.count <= 1
        return (hosts(countsServers: isOneMachine, without: cluster.draining), isOneMachine)
    }

    /// For each host, the media of its disks, and the number of its rack or 0.
    package func equipment(of hosts: HostMap) -> (media: [[Medium]], racks: [UInt32]) {
        var media = hosts.diskCounts.map { _ in [Medium]() }
        var servers: [(id: ServerID, rack: String)] = []
        for disk in cluster.disks where !cluster.draining.contains(disk.server) {
            guard let host = hosts.host(of: disk.server),
                let rack = cluster.server(disk.server)?.rack
            else { continue }
            media[host].append(disk.medium)
            servers.append((disk.server, rack))
        }
        return (media, hosts.racks(of: servers))
    }

    /// The code that the options would give a volume, unless the volume names it already.
    private func newCode(in options: StorageOptions, of volume: VolumeID) -> ErasureCode? {
        options.ownCode == tree.volumes[volume]?.storage.ownCode ? nil : options.ownCode
    }

    package func refusal(of options: StorageOptions, for volume: VolumeID) -> Refusal? {
        guard let code = newCode(in: options, of: volume),
            code.mostShards(onOneOf: hostsForNewCode.map.diskCounts) == nil
        else { return nil }
        return Refusal(.codeDoesNotFit, UInt64(code.rawValue))
    }

    /// Refuses a drain after which the stripes of some code would not fit.
    func checkCodes(draining server: ServerID) throws(Refusal) {
        guard tree.hasCodes else { return }
        let left = hosts(without: cluster.draining + [server]).diskCounts
        // The leader keeps groups open for a code that fits, even before it has stripes.
        let now = hosts(without: cluster.draining).diskCounts
        let open = tree.volumes.groupClasses.map(\.code).filter {
            rules.has(.safeDefaults) && $0.mostShards(onOneOf: now) != nil
        }
        for code in tree.stripes.codesInUse + open where code.mostShards(onOneOf: left) == nil {
            throw Refusal(.stripesNeedServer, UInt64(code.rawValue))
        }
    }

    /// The disks of a group's columns, except those of one column and those that are given up.
    package func disks(of columns: [SetID], except own: SetID? = nil) -> [DiskID] {
        columns.filter { $0 != own }.compactMap { cluster.set($0)?.configuration }
            .filter { !$0.isLost }.flatMap(\.members)
    }

    /// Whether each of the new disks has no other shard, and its host at most `code.parity`.
    private func admits(_ new: [DiskID], beside others: [DiskID], _ code: ErasureCode) -> Bool {
        let all = new + others
        let map = hosts(of: all, countsServers: countsServers)
        let homes = all.map { cluster.disk($0).flatMap { map.host(of: $0.server) } }
        return zip(new, homes).allSatisfy { disk, home in
            home != nil && all.count { $0 == disk } == 1
                && homes.count { $0 == home } <= code.parity
        }
    }

    /// Whether a set may get these members. Only a column has a limit.
    func admits(_ members: [DiskID], to set: SetID) -> Bool {
        guard let record = cluster.set(set), record.isColumn else { return true }
        let new = members.filter { !record.configuration.members.contains($0) }
        return new.isEmpty
            || tree.stripes.groups(listing: set).allSatisfy {
                admits(new, beside: disks(of: $0.columns, except: set), $0.code)
            }
    }

    // MARK: Commands

    /// `targets` has the disk of each new column, and nil where the old group's column stays.
    mutating func createGroup(_ kind: GroupClass, on targets: [DiskID?], replacing id: SetID?)
        -> Outcome
    {
        let (old, code) = (id.flatMap { tree.stripes[$0] }, kind.code)
        guard tree.hasCodes, targets.count == code.width,
            id == nil || old?.takesStripes == true && old?.groupClass == kind
        else { return .conflict }
        let kept = targets.indices.compactMap { targets[$0] == nil ? old?.columns[$0] : nil }
        let new = targets.compactMap(\.self)
        guard !new.isEmpty, kept.count + new.count == code.width,
            admits(new, beside: disks(of: kept), code)
        else { return .conflict }
        var rest = kept[...]
        let columns = targets.map { target in
            target.map { cluster.createColumn(on: $0, for: kind.medium) } ?? rest.removeFirst()
        }
        tree.addGroup(StripeGroup(cluster.takeSetID(), kind, columns: columns), replacing: id)
        for column in old?.columns ?? [] where !kept.contains(column) {
            guard let disk = cluster.set(column)?.configuration.primary else { continue }
            cluster.note(.shardsRebuilding, on: disk, &events)
        }
        return .done
    }

    /// Whether `endGroup` would change the group now.
    package func mayEnd(_ group: StripeGroup) -> Bool {
        guard tree.stripes.isUnused(group), tree.stripes.groups(replacedBy: group.key).isEmpty,
            tree.stripes.settings?.keepsGroups == false
        else { return false }
        return group.retired.map { !archive.isEnabled || $0 <= archive.through } ?? true
    }

    /// The first call closes an unused group. The second follows when that is archived, and deletes
    /// the columns that no other group shares (E15).
    mutating func endGroup(_ id: SetID) -> Outcome {
        guard let group = tree.stripes[id], mayEnd(group) else { return .conflict }
        endedColumns = group.retired == nil ? [] : tree.removeGroup(group)
        guard group.retired != nil else {
            tree.retireGroup(id, in: applied)
            return .done
        }
        for column in endedColumns {
            if let plan = rebalancer.openPlan { rebalancer.skipMove(of: column, in: plan, &events) }
            if group.replacement != nil, let disk = cluster.set(column)?.configuration.primary {
                cluster.note(.shardsRebuilt, on: disk, &events)
            }
            cluster.removeSet(column)
            doubts.forget(column)
            restore.discard(column)
        }
        return .done
    }

    // MARK: Changes of clients

    /// Executes a change of volumes, with the parts that concern the cluster map and the archive.
    mutating func perform(
        storage change: VolumeChange, by session: SessionID, _ context: ChangeContext
    ) throws(FileError) -> Outcome? {
        guard rules.has(.coding) else { return nil }
        switch change {
        case .setStorage(let volume, let options):
            if let refusal = refusal(of: options, for: volume) { return .refused(refusal) }
            let isNew = newCode(in: options, of: volume) != nil
            let outcome = try tree.perform(.volume(change), by: session, context)
            if isNew, outcome == .done {
                tree.enableCodes(countsServers: hostsForNewCode.areServers)
            }
            return outcome
        case .beginEncoding(let layer, let group):
            let stripe = StripeID(rawValue: UInt64(time.nanoseconds))
            return tree.beginEncoding(layer, in: group, as: stripe, by: session, rules)
        case .finishEncoding(let stored), .moveStripe(let stored):
            let old = tree.frozenLayer(stored.layer)
            let outcome = try tree.perform(.volume(change), by: session, context)
            guard outcome == .done, let old else { return outcome }
            archive.pin(old.parts[0].chunk, in: applied)
            for number in stored.numbers { cluster.note(number) }
            return outcome
        default: return nil
        }
    }
}
