// Operator queries. They require the cell key, or a key whose role allows them.

package import Base

/// A read request about the cell as a whole. The `CellReply` case of the same name answers it.
package enum CellQuery: Hashable, Coded {
    case diagnostics
    case grayFaults
    /// One page of clients; an empty page is the last.
    case clients(after: SessionID)
    /// The status with one page of chunk servers, for cells whose status exceeds a frame.
    case status(after: ServerID?)
    /// One page of the ranges that cannot be read. The first page has the cursor 0.
    case losses(after: UInt64)
    case summary
    /// One page of the selected sets, in ascending order.
    case sets(SetSelection, after: SetID)
    /// One page of the sets that have a fault, in ascending order.
    case faults(after: SetID)
    case archive
    case space
    case keys(KeySelection)
    /// One page in the order of key numbers.
    case keyUse(after: UInt64?)
    case hosts
    /// Every master answers this query, for any key.
    case master
    /// Selects the chunks that a restore has orphaned.
    case orphans([LayoutChunk])
    /// The live key with this number, as `CellReply.keys`.
    case key(UInt64)
    case storage
    /// The groups with these identifiers or columns.
    case groups([SetID])
    /// The last uses of those of the keys that have been used.
    case keyActivity([UInt64])
    /// The secrets of a live key, for an administrator who hands it out or a gateway.
    case keySecrets(UInt64)
    case encryption
    case certificate(CertificateRequest)
    case notifications
    indirect case checkIn(NotifierCheckIn)
    /// The labels of those of the servers' disks that have one.
    case diskLabels([ServerID])

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .key(let id): writer.put(tag: 29, id)
        case .storage: writer.write(30 as UInt8)
        case .groups(let sets): writer.put(tag: 31, sets)
        case .keyActivity(let keys): writer.put(tag: 32, keys)
        case .keySecrets(let id): writer.put(tag: 33, id)
        case .encryption: writer.write(34 as UInt8)
        case .certificate(let request): writer.put(tag: 35, request)
        case .notifications: writer.write(36 as UInt8)
        case .checkIn(let checkIn): writer.put(tag: 37, checkIn)
        case .diskLabels(let servers): writer.put(tag: 38, servers)
        case .diagnostics: writer.write(1 as UInt8)
        case .grayFaults: writer.write(20 as UInt8)
        case .clients(let last): writer.put(tag: 2, last)
        case .status(let last): writer.put(tag: 4, last)
        case .losses(let cursor): writer.put(tag: 5, cursor)
        case .summary: writer.write(6 as UInt8)
        case .sets(let selection, let last): writer.put(tag: 7, selection, last)
        case .faults(let last): writer.put(tag: 8, last)
        case .archive: writer.write(12 as UInt8)
        case .space: writer.write(13 as UInt8)
        case .keys(let selection): writer.put(tag: 24, selection)
        case .keyUse(let last): writer.put(tag: 25, last)
        case .hosts: writer.write(26 as UInt8)
        case .master: writer.write(27 as UInt8)
        case .orphans(let chunks): writer.put(tag: 28, chunks)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .diagnostics
        case 20: self = .grayFaults
        case 2: self = try .clients(after: reader.get())
        case 4: self = try .status(after: reader.get())
        case 5: self = try .losses(after: reader.get())
        case 6: self = .summary
        case 7: self = try .sets(reader.get(), after: reader.get())
        case 8: self = try .faults(after: reader.get())
        case 12: self = .archive
        case 13: self = .space
        case 24: self = try .keys(reader.get())
        case 25: self = try .keyUse(after: reader.get())
        case 26: self = .hosts
        case 27: self = .master
        case 28: self = try .orphans(reader.get(atMost: Leftovers.limit))
        case 29: self = try .key(reader.get())
        case 30: self = .storage
        case 31: self = try .groups(reader.get(atMost: GroupStatus.page))
        case 32: self = try .keyActivity(reader.get(atMost: ClientKey.bound))
        case 33: self = try .keySecrets(reader.get())
        case 34: self = .encryption
        case 35: self = try .certificate(reader.get())
        case 36: self = .notifications
        case 37: self = try .checkIn(reader.get())
        case 38: self = try .diskLabels(reader.get(atMost: DiskLabel.page))
        case let tag: throw .invalid(field: "cell query", value: UInt64(tag))
        }
    }
}

/// The leader's answer to a `CellQuery`. Every case fits into one frame.
package enum CellReply: Hashable, Coded {
    indirect case diagnostics(CellDiagnostics)
    case grayFaults(GrayFaults)
    case clients([ClientDetail])
    indirect case status(CellStatus, isLast: Bool)
    case losses(LossPage)
    indirect case summary(SetSummary)
    /// `next` is the cursor of the next page, or nil on the last one. A page may be empty.
    case sets([SetStatus], next: SetID?)
    case faults([SetFault], next: SetID?)
    indirect case archive(ArchiveStatus)
    case space(SpaceFacts)
    case keys([ClientKey])
    case keyUse([KeyUse])
    case hosts(HostFacts)
    indirect case master(MastersView)
    case orphans([LayoutChunk])
    indirect case storage(StorageFacts)
    case groups([GroupStatus])
    case keyActivity([KeyActivity])
    /// One for each cell key of the leader.
    case keySecrets([IssuedSecret])
    case encryption(EncryptionFacts)
    /// A chain in DER; empty if the request is invalid.
    case certificate([[UInt8]])
    indirect case notifications(NotifyFacts)
    indirect case checkIn(NotifierOrders)
    case diskLabels([DiskLabel])

    /// The maximum number of servers in one page of the status.
    package static let statusPage = 1_024

    /// The reply without the paths of files, for a key that reaches none.
    package var withoutFileNames: CellReply {
        func redacted(_ client: ClientDetail) -> ClientDetail {
            var client = client
            client.lostPaths = []
            return client
        }
        switch self {
        case .losses(var page):
            for index in page.ranges.indices { page.ranges[index].path = [] }
            return .losses(page)
        case .clients(let clients): return .clients(clients.map(redacted))
        case .diagnostics(var diagnostics):
            diagnostics.clients = diagnostics.clients.map(redacted)
            return .diagnostics(diagnostics)
        // These name only servers, keys, volumes and the labels of clients.
        case .grayFaults, .status, .summary, .sets, .faults, .archive, .space, .keyUse, .hosts,
            .master, .orphans, .storage, .groups, .keyActivity, .keySecrets, .encryption,
            .certificate, .notifications, .checkIn, .diskLabels:
            return self
        case .keys: return .keys([])
        }
    }

    /// The page of `status` that starts after a server. Its servers must be in ascending order.
    package static func page(of status: CellStatus, after last: ServerID?) -> CellReply {
        let remaining = status.servers.drop { server in last.map { server.id <= $0 } ?? false }
        var page = status
        page.servers = remaining.prefix(statusPage).prefix(fitting: Limits.frameHead / 2)
        return .status(page, isLast: page.servers.count == remaining.count)
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .diagnostics(let diagnostics): writer.put(tag: 1, diagnostics)
        case .grayFaults(let faults): writer.put(tag: 20, faults)
        case .clients(let clients): writer.put(tag: 2, clients)
        case .status(let status, let isLast): writer.put(tag: 4, status, isLast)
        case .losses(let losses): writer.put(tag: 5, losses)
        case .summary(let summary): writer.put(tag: 6, summary)
        case .sets(let sets, let next): writer.put(tag: 7, sets, next)
        case .archive(let status): writer.put(tag: 12, status)
        case .space(let facts): writer.put(tag: 13, facts)
        case .keys(let keys): writer.put(tag: 24, keys)
        case .keyUse(let rows): writer.put(tag: 25, rows)
        case .hosts(let facts): writer.put(tag: 26, facts)
        case .master(let view): writer.put(tag: 27, WithSupplement(view))
        case .orphans(let chunks): writer.put(tag: 28, chunks)
        case .faults(let faults, let next): writer.put(tag: 8, faults, next)
        case .storage(let facts): writer.put(tag: 30, facts)
        case .groups(let groups): writer.put(tag: 31, groups)
        case .keyActivity(let uses): writer.put(tag: 32, uses)
        case .keySecrets(let secrets): writer.put(tag: 33, secrets)
        case .encryption(let facts): writer.put(tag: 34, facts)
        case .certificate(let chain): writer.put(tag: 35, chain)
        case .notifications(let facts): writer.put(tag: 36, facts)
        case .checkIn(let orders): writer.put(tag: 37, orders)
        case .diskLabels(let labels): writer.put(tag: 38, labels)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .diagnostics(reader.get())
        case 20: self = try .grayFaults(reader.get())
        case 2: self = try .clients(reader.get(atMost: Limits.clientPage))
        case 4: self = try .status(reader.get(), isLast: reader.get())
        case 5: self = try .losses(reader.get())
        case 6: self = try .summary(reader.get())
        case 7: self = try .sets(reader.get(atMost: Limits.mappedSets), next: reader.get())
        case 8: self = try .faults(reader.get(atMost: SetFault.page), next: reader.get())
        case 12: self = try .archive(reader.get())
        case 13: self = try .space(reader.get())
        case 24: self = try .keys(reader.get(atMost: ClientKey.bound))
        case 25: self = try .keyUse(reader.get(atMost: KeyUse.page))
        case 26: self = try .hosts(reader.get())
        case 27: self = try .master(WithSupplement<MastersView>(from: &reader).value)
        case 28: self = try .orphans(reader.get(atMost: Leftovers.limit))
        case 30: self = try .storage(reader.get())
        case 31: self = try .groups(reader.get())
        case 32: self = try .keyActivity(reader.get(atMost: ClientKey.bound))
        case 33: self = try .keySecrets(reader.get(atMost: Hello.mostKeys))
        case 34: self = try .encryption(reader.get())
        case 36: self = try .notifications(reader.get())
        case 37: self = try .checkIn(reader.get())
        case 38: self = try .diskLabels(reader.get(atMost: DiskLabel.page))
        case 35: self = try .certificate(reader.get(atMost: Hello.mostKeys))
        case let tag: throw .invalid(field: "cell reply", value: UInt64(tag))
        }
    }
}
