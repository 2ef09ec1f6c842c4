// Resumes a replica set whose replicas are all damaged, outdated or lost (decision 0020).

package import Base
package import MartletKit
import Supervisor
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

    /// Why `all` omits each set that is not serving.
    package static func refusals(in overview: CellOverview) -> [MartletError] {
        overview.sets.filter { !$0.isServing && !$0.isSpareColumn }.compactMap { set in
            do throws(MartletError) { _ = try LossPlan(set, overview) } catch { return error }
            return nil
        }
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
        guard !set.isSpareColumn || set.chunks == 0 else {
            throw MartletError(
                .refusedAsUnsafe,
                "set \(set.id) holds shards that can be rebuilt from the others, so no data is "
                    + "lost (martlet explain \(set.id))")
        }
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
        if isFormer, let rescue = Self.rescue(of: set, overview) {
            throw MartletError(.refusedAsUnsafe, rescue + ". To give it up, stop that server first")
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

    /// A failed disk that still reports is readable, and a copy of it brings the set back.
    private static func rescue(of set: SetStatus, _ overview: CellOverview) -> String? {
        let readable = set.copies.first { copy in
            guard let server = overview.server(of: copy.disk), server.isUp else { return false }
            return set.configuration.members.contains(copy.disk) && !copy.hasRot
                && server.disks.contains { $0.disk == copy.disk && $0.hasFailed }
        }
        return readable.map {
            "\(overview.name(of: $0.disk)) can still read set \(set.id), and may have its last "
                + "replica: copy its directory to a new disk (cp -a), and restart the server"
        }
    }

    /// A running disk for a lost set. It may be full, because the set stores no more data.
    private static func newHome(of set: SetStatus, _ overview: CellOverview) -> DiskID? {
        let disks = overview.servers.lazy.filter { $0.isUp && !$0.isRefused }.flatMap(\.disks)
        return disks.first { !$0.hasFailed }?.disk
    }

    /// The remedy for a set without an intact available replica; nil for other sets.
    static func advice(for set: SetStatus, _ overview: CellOverview) -> String? {
        guard !set.isSpareColumn else { return nil }
        guard let plan = try? LossPlan(set, overview) else {
            return set.isServing ? nil : rescue(of: set, overview)
        }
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
        let epoch = set.configuration.epoch
        if isTotal { return .abandonSet(id, epoch, chunks: set.chunks, on: primary) }
        return .acceptLoss(id, epoch, members: members, primary: primary)
    }

    package func text(_ overview: CellOverview) -> String {
        func names(_ disks: [DiskID]) -> String {
            disks.map { overview.name(of: $0) }.joined(separator: ", ")
        }
        if isTotal, !set.groups.isEmpty {
            return "lost: \(counted(set.chunks, "shard")), even if \(names(absent)) returns; "
                + "martlet fsck lists the files that cannot be decoded without them"
        }
        guard !isTotal else {
            return "lost: all \(set.chunks) chunks, even if a member returns: \(names(absent))"
        }
        var lines: [String]
        if let former {
            lines = [
                "resumes from: \(names(members)), which left the set after epoch \(former); later "
                    + "writes are lost"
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
                + "; a file that may have lost writes fails with EIO until you accept or replace it"
        )
        return lines.joined(separator: "\n")
    }
}
