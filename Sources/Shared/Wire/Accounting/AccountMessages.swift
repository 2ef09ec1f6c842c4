// Queries about the totals of directories, the usage of owners and the history of changes.

package import Base

/// Each comment ends with the case of the reply. Paths are relative to the scope's base.
package enum AccountQuery: Hashable, Coded {
    /// With a cookie, also the entries after it. -> totals
    case totals(InodeID, after: UInt64?)
    /// The caller's user and groups in the volumes around a directory. -> volumes
    case quotas(InodeID)
    /// The position before the changes of the last seconds. -> start
    case start(path: [UInt8], seconds: UInt32)
    /// Fails with `stale` for a position of another sequence. -> changes
    case changes(path: [UInt8], after: ChangePosition)
    /// The room of one or two owners, for a session that has the volume's write lease. The reply
    /// is empty for any other session. -> rooms
    case rooms(VolumeID, [FileOwner])
    /// With round 0, asks the clients that write below a directory to commit their closed files and
    /// their journals. With a later round, reports their progress (Q8). -> gathering
    case gather(InodeID, round: UInt32 = 0)
    /// A client's answer to the recall of a round. -> gathering
    case committed(round: UInt32)

    // The remaining queries require the cell key, or a client key whose role allows them.

    /// At most `limit` owners that have files or a quota. No volume means the cell. -> owners
    case owners(VolumeID, from: FileOwner, limit: UInt32)
    /// -> histories
    case histories([VolumeID])
    /// The owners that are nearest to a limit, if they are near it. -> crowded
    case crowded
    /// One step of a recount of all totals and owners. -> audit
    case audit

    package var isManagement: Bool {
        switch self {
        case .totals, .quotas, .start, .changes, .rooms, .gather, .committed: false
        case .owners, .histories, .crowded, .audit: true
        }
    }

    /// Whether the reply depends on the scope, so that a mount may pass the query on for a user.
    package var isForUsers: Bool {
        switch self {
        case .totals, .quotas, .start, .changes, .gather: true
        case .rooms, .committed, .owners, .histories, .crowded, .audit: false
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .totals(let directory, let cookie): writer.put(tag: 1, directory, cookie)
        case .quotas(let directory): writer.put(tag: 2, directory)
        case .start(let path, let seconds): writer.put(tag: 3, path, seconds)
        case .changes(let path, let position): writer.put(tag: 4, path, position)
        case .rooms(let volume, let owners): writer.put(tag: 5, volume, owners)
        case .owners(let volume, let first, let limit): writer.put(tag: 6, volume, first, limit)
        case .histories(let volumes): writer.put(tag: 7, volumes)
        case .crowded: writer.write(8 as UInt8)
        case .audit: writer.write(9 as UInt8)
        case .gather(let directory, let round): writer.put(tag: 10, directory, round)
        case .committed(let round): writer.put(tag: 11, round)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .totals(reader.get(), after: reader.get())
        case 2: self = try .quotas(reader.get())
        case 3: self = try .start(path: reader.readName(), seconds: reader.get())
        case 4: self = try .changes(path: reader.readName(), after: reader.get())
        case 5: self = try .rooms(reader.get(), reader.get(atMost: 2))
        case 6: self = try .owners(reader.get(), from: reader.get(), limit: reader.get())
        case 7: self = try .histories(reader.get(atMost: Limits.volumes))
        case 8: self = .crowded
        case 9: self = .audit
        case 10: self = try .gather(reader.get(), round: reader.get())
        case 11: self = try .committed(round: reader.get())
        case let tag: throw .invalid(field: "query of accounts", value: UInt64(tag))
        }
    }
}

/// An `AccountQuery` with its caller.
package struct AccountRequest: Hashable, Listed {
    package var query: AccountQuery
    package var scope: UserScope
    /// A page of entries or of changes has at most this size.
    package var bytes: UInt32

    package init(_ query: AccountQuery, scope: UserScope = UserScope(), bytes: UInt32 = 256 << 10) {
        (self.query, self.scope, self.bytes) = (query, scope, bytes)
    }
    package static let fields = Fields(Self.init, Field(\.query), Field(\.scope), Field(\.bytes))
}

package enum AccountReply: Hashable, Coded {
    case totals(TotalsPage)
    /// Innermost first.
    case volumes([VolumeOwners])
    case start(ChangeStart)
    case changes(ChangePage)
    case rooms([OwnerRoom])
    case owners([OwnerUsage], next: FileOwner?)
    /// One for each volume of the query.
    case histories([HistoryStatus])
    /// `count` includes the owners that are not listed.
    case crowded([VolumeOwners], count: UInt32)
    /// The number of directories and owners whose figures are wrong; nil before the last step.
    case audit(faults: UInt64?)
    /// The numbers of clients that are still awaited, and that have missed their time.
    case gathering(round: UInt32, awaited: UInt32, late: UInt32)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .totals(let page): writer.put(tag: 1, page)
        case .volumes(let volumes): writer.put(tag: 2, volumes)
        case .start(let start): writer.put(tag: 3, start)
        case .changes(let page): writer.put(tag: 4, page)
        case .rooms(let rooms): writer.put(tag: 5, rooms)
        case .owners(let owners, let next): writer.put(tag: 6, owners, next)
        case .histories(let histories): writer.put(tag: 7, histories)
        case .crowded(let volumes, let count): writer.put(tag: 8, volumes, count)
        case .audit(let faults): writer.put(tag: 9, faults)
        case .gathering(let round, let awaited, let late): writer.put(tag: 10, round, awaited, late)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .totals(reader.get())
        case 2: self = try .volumes(reader.get())
        case 3: self = try .start(reader.get())
        case 4: self = try .changes(reader.get())
        case 5: self = try .rooms(reader.get())
        case 6: self = try .owners(reader.get(), next: reader.get())
        case 7: self = try .histories(reader.get())
        case 8: self = try .crowded(reader.get(), count: reader.get())
        case 9: self = try .audit(faults: reader.get())
        case 10:
            self = try .gathering(round: reader.get(), awaited: reader.get(), late: reader.get())
        case let tag: throw .invalid(field: "reply of accounts", value: UInt64(tag))
        }
    }
}

/// Some owners in one volume.
package struct VolumeOwners: Hashable, Listed {
    /// Nil if the volume begins above the caller's base.
    package var path: [UInt8]?
    /// The usage and the quota of the whole volume.
    package var used: VolumeUsage
    package var quota: VolumeUsage
    package var owners: [OwnerUsage]

    package init(path: [UInt8]?, used: VolumeUsage, quota: VolumeUsage, owners: [OwnerUsage]) {
        (self.path, self.used, self.quota, self.owners) = (path, used, quota, owners)
    }
    package static let fields = Fields(
        Self.init, Field(\.path), Field(\.used), Field(\.quota), Field(\.owners))
}

/// The history of changes of one volume.
package struct HistoryStatus: Hashable, Listed {
    package var retention: ChangeRetention
    package var bytes: UInt64

    package init(retention: ChangeRetention, bytes: UInt64) {
        (self.retention, self.bytes) = (retention, bytes)
    }
    package static let fields = Fields(Self.init, Field(\.retention), Field(\.bytes))
}
