// Resumes a replica set whose replicas are all damaged, outdated or lost (decision 0020).

package import Base
package import MartletKit
package import Wire

/// The members that remain in a set if the data on its absent members is given up.
package struct LossPlan {
    private let set: SetStatus
    /// In ascending order.
    let members: [DiskID]
    let primary: DiskID
    /// Members that are down.
    let absent: [DiskID]
    /// If no member is available: the last epoch of the stray replica that is used instead.
    let former: Epoch?
    /// No replica is left, so the set resumes empty (C29).
    let isTotal: Bool

    package init(set number: UInt64, _ overview: CellOverview) throws(MartletError) {
        guard let set = overview.set(SetID(rawValue: number)) else {
            throw MartletError(.notFound, "there is no set \(number) (martlet fsck)")
        }
        try self.init(set, overview)
    }

    /// The plans for all loaded sets that have no intact replica on a running server.
    package static func all(in overview: CellOverview) -> [LossPlan] {
        overview.sets.compactMap { try? LossPlan($0, overview) }
    }

    /// The operations that take sets without chunks off servers that are lost. They lose no data.
    package static func releasingEmptySets(of servers: [ServerStatus], _ admin: Admin)
        throws(MartletError) -> [Operation]
    {
        let disks = Set(servers.flatMap { $0.disks.map(\.disk) + $0.lost })
        return all(in: try admin.overview(with: disks.map { .disk($0) })).filter {
            $0.isTotal && $0.set.chunks == 0 && disks.isSuperset(of: $0.absent)
        }.map(\.operation)
    }

    private init(_ set: SetStatus, _ overview: CellOverview) throws(MartletError) {
        self.set = set
        let configuration = set.configuration
        let homes = configuration.members.compactMap { overview.server(of: $0) }
        if let refused = homes.first(where: \.isRefused) {
            throw MartletError(
                .refusedAsUnsafe,
                "\(overview.name(of: refused)) is refused, and may have the data of set "
                    + "\(set.id): follow martlet health, or stop that server")
        }
        let usable = set.copies.filter { copy in
            guard let server = overview.server(of: copy.disk), server.isUp else { return false }
            return server.disks.contains { $0.disk == copy.disk && !$0.hasFailed }
        }
        var there = usable.filter { configuration.members.contains($0.disk) }
        let isFormer = there.isEmpty
        if isFormer { there = usable.filter { $0.wasMember && $0.prepared > .none } }
        if !isFormer, let sound = there.first(where: { !$0.hasRot }) {
            throw MartletError(
                .refusedAsUnsafe,
                "the replica of set \(set.id) on \(overview.name(of: sound.disk)) is intact, so "
                    + "the set recovers automatically (martlet explain \(set.id))")
        }
        let best = there.max {
            ($0.epoch, $0.prepared, $0.disk == configuration.primary ? 1 : 0)
                < ($1.epoch, $1.prepared, $1.disk == configuration.primary ? 1 : 0)
        }
        // A failed disk that still reports is readable, and a copy of it brings the set back.
        let readable = set.copies.first {
            configuration.members.contains($0.disk) && !$0.hasRot
                && overview.server(of: $0.disk)?.isUp == true
        }
        if isFormer, let readable {
            throw MartletError(
                .refusedAsUnsafe,
                "\(overview.name(of: readable.disk)) can still read set \(set.id): copy its "
                    + "directory to a new disk, or stop that server first")
        }
        let isBlocked = set.isFrozen && (set.held != .noSoundCopy || best != nil)
        guard !isBlocked, let primary = best?.disk ?? Self.newHome(of: set, overview) else {
            throw MartletError(
                .refusedAsUnsafe,
                "set \(set.id) has no usable replica: start a server that has one "
                    + "(martlet explain \(set.id))")
        }
        let isEnough = !isFormer && configuration.acceptsWrites(with: there.count)
        members = isEnough ? there.map(\.disk).sorted() : [primary]
        (self.primary, isTotal) = (primary, best == nil)
        former = isFormer ? best?.epoch : nil
        absent = configuration.members.filter { member in
            isFormer || !there.contains { $0.disk == member }
        }
    }

    /// A running disk for a lost set. It may be full, because the set stores no more data.
    private static func newHome(of set: SetStatus, _ overview: CellOverview) -> DiskID? {
        let disks = overview.servers.lazy.filter { $0.isUp && !$0.isRefused }.flatMap(\.disks)
        return disks.first { !$0.hasFailed }?.disk
    }

    /// The remedy for a set without an intact available replica; nil for other sets.
    static func advice(for set: SetStatus, _ overview: CellOverview) -> String? {
        guard let plan = try? LossPlan(set, overview) else { return nil }
        if plan.former != nil {
            return
                "a stray replica is on \(overview.name(of: plan.primary)): start the servers of "
                + "the members or, if they are lost, run martlet set accept-loss \(set.id)"
        }
        return
            "no intact replica is available: start the set's other servers or, if they are lost, "
            + "run martlet set accept-loss \(set.id)"
    }

    package var id: SetID { self.set.id }

    package var operation: Operation {
        isTotal
            ? .abandonSet(id, set.configuration.epoch, chunks: set.chunks, on: primary)
            : .acceptLoss(id, set.configuration.epoch, members: members, primary: primary)
    }

    package func text(_ overview: CellOverview) -> String {
        func names(_ disks: [DiskID]) -> String {
            disks.map { overview.name(of: $0) }.joined(separator: ", ")
        }
        guard !isTotal else {
            return "lost: all \(set.chunks) chunks, even if a member returns: \(names(absent))"
        }
        var lines: [String]
        if let former {
            lines = [
                "resumes from: \(names(members)), which left the set after epoch \(former); later "
                    + "writes are lost, and their blocks read as old data or zeros"
            ]
        } else {
            lines = ["resumes from: \(names(members)) (damaged or outdated)"]
        }
        if !absent.isEmpty {
            lines.append(
                "removed from the set: \(names(absent)); data that only they hold is lost even if "
                    + "they return")
        }
        lines.append(
            "lost: the blocks that are damaged on "
                + (members.count == 1 ? "that replica" : "all of these replicas")
                + "; if the position of a damaged record is unknown, its blocks may read as older "
                + "data (martlet verify lists the affected files, and the servers log each record)")
        if former == nil {
            lines.append("writes that an outdated disk lacks read as older data or zeros")
        }
        return lines.joined(separator: "\n")
    }
}
