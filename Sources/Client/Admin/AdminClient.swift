// The administration interface of a cell: status, queries, operations and verification.

package import Base
package import Client
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform
package import Wire

extension FileSystem {
    package var admin: AdminClient { AdminClient(metadata: metadata, data: data, timeout: timeout) }
}

/// Calls block like those of the file system.
package struct AdminClient: Sendable {
    let metadata: MetadataClient
    let data: DataPath
    let timeout: Interval?

    private func deadline(_ cancellation: Cancellation?) -> Deadline {
        Deadline(timeout, cancellation)
    }

    /// Whether the key has no right to list other keys.
    private var knowsOnlyOwnKey: Bool {
        metadata.masters.isRestricted && metadata.masters.ownKey?.role != .admin
    }

    package func status(_ cancellation: Cancellation? = nil) throws(FileError) -> CellStatus {
        var earlier: CellStatus?
        while true {
            let reply = try query(.status(after: earlier?.servers.last?.id), cancellation)
            guard case .status(var page, let isLast) = reply else { throw .io }
            page.servers = (earlier?.servers ?? []) + page.servers
            if isLast { return page }
            earlier = page
        }
    }

    /// Sends an operator's query.
    package func query(_ query: CellQuery, _ cancellation: Cancellation? = nil) throws(FileError)
        -> CellReply
    {
        try metadata.ask(.cell(query), deadline(cancellation))
    }

    package func sets(
        _ ids: [SetID], _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [SetView] {
        try data.layers.routes.fetch(ids, deadline(cancellation))
    }

    package func map(after last: SetID, _ cancellation: Cancellation?) throws(FileError) -> SetMap {
        try metadata.ask(.map(after: last), deadline(cancellation))
    }

    /// The allocated chunks of a file of this size, with all their layers, by ascending index.
    package func places(
        of inode: InodeID, size: UInt64, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [LayoutChunk] {
        let count = UInt32((size + UInt64(Limits.chunk) - 1) / UInt64(Limits.chunk))
        var chunks: [LayoutChunk] = []
        for first in stride(from: 0, to: count, by: SetRoutes.pageLength) {
            let page = min(count - first, UInt32(SetRoutes.pageLength))
            let layout = try metadata.ask(
                .layout(inode, first: first, count: page), deadline(cancellation))
            guard layout.isLayered else {
                chunks += layout.chunks
                continue
            }
            for index in first..<first + page {
                let chain = try data.layers.chain(of: inode, index: index, deadline(cancellation))
                chunks += chain.layers.map { LayoutChunk(chunk: $0.chunk, set: $0.set) }
            }
        }
        return chunks
    }

    /// The operations that operators have requested, and the progress of backfills.
    package func operations(
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> CellOperations {
        try metadata.ask(.operations(), deadline(cancellation))
    }

    /// The settings of the cell, including temporary ones.
    package func facts(
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> CellFacts {
        try metadata.ask(.facts(), deadline(cancellation))
    }

    /// All client keys and tokens; only its own for a key without that right. Errors as `facts`.
    package func keys(_ cancellation: Cancellation? = nil) throws(FileError) -> [ClientKey] {
        guard knowsOnlyOwnKey else {
            return try pagedKeys(isExpired: false, cancellation)
        }
        let deadline = deadline(cancellation)
        // A token opens one session, and reveals its content only in that session.
        let session = try metadata.masters.session(deadline)
        return try metadata.ask(.keys(), in: session, deadline)
    }

    /// The client keys that can be renewed.
    package func expiredKeys(_ cancellation: Cancellation? = nil) throws(FileError) -> [ClientKey] {
        knowsOnlyOwnKey ? [] : try pagedKeys(isExpired: true, cancellation)
    }

    /// Looks a name up among the valid keys and tokens, or among the expired keys.
    package func key(named name: String, isExpired: Bool, _ cancellation: Cancellation? = nil)
        throws(FileError) -> ClientKey?
    {
        guard name.utf8.count <= ClientKey.nameLength else { return nil }
        let found =
            try knowsOnlyOwnKey
            ? isExpired ? [] : keys(cancellation)
            : keys(.keys(KeySelection(first: name, count: 1, isExpired: isExpired)), cancellation)
        return found.first { $0.name == name }
    }

    /// The live key with this number.
    package func key(_ id: UInt64, _ cancellation: Cancellation? = nil) throws(FileError)
        -> ClientKey?
    {
        let asksLeader = !knowsOnlyOwnKey || metadata.masters.ownKey?.role == .gateway
        let found = try asksLeader ? keys(.key(id), cancellation) : keys(cancellation)
        return found.first { $0.id == id }
    }

    /// The secrets of another live key, for those of the client's `own` that the leader knows.
    package func secrets(of id: UInt64, for own: [CellKey]) throws(FileError) -> [CellKey] {
        guard case .keySecrets(let secrets) = try query(.keySecrets(id)) else { throw .io }
        let keys = secrets.flatMap { secret in own.compactMap { $0.open(secret, of: id) } }
        guard !keys.isEmpty else { throw .accessDenied }
        return keys
    }

    /// A certificate chain for a gateway. Throws invalid for a name that it must not have.
    package func certificate(for request: CertificateRequest) throws(FileError) -> [[UInt8]] {
        guard case .certificate(let chain) = try query(.certificate(request)) else { throw .io }
        guard !chain.isEmpty else { throw .invalid }
        return chain
    }

    /// The last uses of keys. A cell records them once its upgrade is complete.
    package func activity(of keys: [UInt64]) throws(FileError) -> [KeyActivity] {
        guard !knowsOnlyOwnKey, try metadata.masters.isUpgraded(deadline(nil)) else { return [] }
        var all: [KeyActivity] = []
        for first in stride(from: 0, to: keys.count, by: ClientKey.bound) {
            let page = Array(keys[first...].prefix(ClientKey.bound))
            guard case .keyActivity(let uses) = try query(.keyActivity(page)) else { throw .io }
            all += uses
        }
        return all
    }

    /// The requests of the cell key and of each client key.
    package func keyUse(_ cancellation: Cancellation? = nil) throws(FileError) -> [KeyUse] {
        var all: [KeyUse] = []
        while true {
            guard case .keyUse(let page) = try query(.keyUse(after: all.last?.id), cancellation)
            else { throw .io }
            all += page
            if page.count < KeyUse.page { return all }
        }
    }

    private func pagedKeys(isExpired: Bool, _ cancellation: Cancellation?) throws(FileError)
        -> [ClientKey]
    {
        var all: [ClientKey] = []
        var next = KeySelection(first: "", count: UInt16(ClientKey.bound), isExpired: isExpired)
        while true {
            let page = try keys(.keys(next), cancellation)
            guard page.count == ClientKey.bound, let last = page.last else { return all + page }
            all += page.dropLast()
            next.first = last.name
        }
    }

    private func keys(_ selection: CellQuery, _ cancellation: Cancellation?) throws(FileError)
        -> [ClientKey]
    {
        guard case .keys(let found) = try query(selection, cancellation) else { throw .io }
        return found
    }

    /// The cell's date.
    package func now(_ cancellation: Cancellation? = nil) throws(FileError) -> Timestamp {
        _ = try metadata.masters.session(deadline(cancellation))
        return metadata.masters.writeTime()
    }
    package func masters(_ cancellation: Cancellation? = nil) throws(FileError) -> Membership {
        try metadata.ask(.membership(), deadline(cancellation))
    }

    /// The events after number `last`. Errors as `facts`.
    package func events(
        after last: UInt64 = 0, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [CellEvent] {
        var all: [CellEvent] = []
        while true {
            let page = try metadata.ask(
                .events(after: all.last?.number ?? last), deadline(cancellation))
            guard !page.isEmpty else { return all }
            all += page
        }
    }

    /// All clients that have a session, by ascending session.
    package func clients(
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [ClientView] {
        var all: [ClientView] = []
        while true {
            let last = all.last?.session ?? .none
            let page = try metadata.ask(.clients(after: last), deadline(cancellation))
            guard !page.isEmpty else { return all }
            all += page
        }
    }

    /// Requests a membership change of the masters (M17); `status` shows its result. A refusal
    /// means that nothing changed. The request is retried after a timeout, and the retry of an
    /// accepted request may be refused.
    package func order(
        _ order: MasterOrder, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Refusal? {
        try metadata.ask(.order(order), deadline(cancellation)).refusal()
    }

    /// A metadata checkpoint that contains every change completed before the status was taken.
    package func checkpoint(
        covering now: CellStatus, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> CheckpointMark {
        // A busy leader encodes slowly, and may have to finish an earlier checkpoint first.
        let encoding = Interval.microseconds(20) * Int64(clamping: now.files)
        return try metadata.ask(
            .checkpoint(since: now.applied), Deadline(timeout.map { $0 + encoding }, cancellation))
    }

    /// Reads one part of a checkpoint. Errors: stale, if the leader has deleted the checkpoint.
    package func part(
        _ part: CheckpointPart, of mark: CheckpointMark, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8] {
        var bytes: [UInt8] = []
        while true {
            let query = Query.part(part, of: mark, offset: UInt32(bytes.count))
            let (length, page) = try metadata.ask(query, deadline(cancellation))
            guard !page.isEmpty, length <= part.byteBound else { throw .io }
            bytes += page
            if bytes.count >= Int(length) { return bytes }
        }
    }

    /// Applies an operation exactly once (M12). A refusal means that nothing changed.
    package func operate(
        _ operation: Operation, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Refusal? {
        try metadata.change(.operate(operation), deadline(cancellation)).refusal()
    }

    /// Compares the replicas of each stored block of the files, and calls `body` with the index of
    /// the file and the result (C18). Concurrent writes can make replicas differ, so such blocks
    /// are read again.
    package func verify(
        _ files: [OpenFile], _ cancellation: Cancellation? = nil,
        _ body: (Int, BlockCopies) -> Void
    ) throws(FileError) {
        try data.reader.compareCopies(
            of: files.map(\.node), deadline: { deadline(cancellation) }, body)
    }
}

extension Outcome {
    fileprivate func refusal() throws(FileError) -> Refusal? {
        switch self {
        case .done: nil
        case .refused(let refusal): refusal
        default: throw .io
        }
    }
}
