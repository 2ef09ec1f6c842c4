// Asks chunk servers for the metadata archives on their disks.

import Base
import ClientSessions
import MartletKit
import Master
import Platform
import Transport
import Wire

final class ArchiveSurvey {
    private static let threads = 64

    private let client: ArchiveClient
    private var listings: [ArchiveListing] = []
    /// The disks that have answered every request so far.
    private var addresses: [DiskID: PeerAddress] = [:]
    /// One text for each address that did not answer.
    private(set) var failures: [String] = []
    private(set) lazy var catalog = ArchiveCatalog(listings) { [unowned self] in ask($0, $1) }

    /// With `withLaterDisks`, an address also stands for the following disks of its process.
    init(_ servers: [PeerAddress], withLaterDisks: Bool, _ target: CellTarget, timeout: Interval)
        throws(MartletError)
    {
        do throws(ClientError) {
            client = try ArchiveClient(of: target, timeout: timeout)
        } catch { throw MartletError(error) }
        list(servers)
        guard withLaterDisks else { return }
        var later: Set<String> = []
        for listing in listings {
            guard var name = NetworkName(addresses[listing.disk]?.network ?? "") else { continue }
            for _ in 0..<listing.laterDisks {
                name.port += 1
                later.insert("\(name)")
            }
        }
        later.subtract(servers.map(\.network))
        list(later.sorted().map { PeerAddress(network: $0, socket: "", machine: "") })
    }

    /// Asks every chunk server that the leader knows.
    convenience init(_ admin: Admin, timeout: Interval) throws(MartletError) {
        try self.init(
            try admin.status().servers.map(\.address), withLaterDisks: false, admin.target,
            timeout: timeout)
    }

    deinit { client.close() }

    var diskCount: Int { addresses.count }
    func hasAnswered(_ disk: DiskID) -> Bool { addresses[disk] != nil }

    private func list(_ servers: [PeerAddress]) {
        let replies = inParallel(servers, threads: Self.threads) { [client] address in
            defer { client.disconnect(from: address) }
            return Result { () throws(ClientError) in try client.ask(address, .list) }
        }
        for (address, reply) in zip(servers, replies) {
            switch reply {
            case .success(.listing(let listing)):
                if addresses.updateValue(address, forKey: listing.disk) == nil {
                    listings.append(listing)
                }
            case .success: failures.append("\(address.network) refuses to list the archive")
            case .failure(let error): note(error)
            }
        }
    }

    private func ask(_ disk: DiskID, _ query: ArchiveQuery) -> ArchiveReply? {
        guard let address = addresses[disk] else { return nil }
        do throws(ClientError) {
            return try client.ask(address, query)
        } catch {
            addresses[disk] = nil
            note(error)
            return nil
        }
    }

    private func note(_ error: ClientError) {
        guard case .unreachable(let reason) = error else { return failures.append("\(error)") }
        failures.append(reason)
    }

    /// The chunks that a restore has orphaned, up to about `limit`.
    func orphans(limit: Int, _ admin: Admin) throws(MartletError) -> Set<LayoutChunk> {
        var found: Set<LayoutChunk> = []
        for (disk, address) in addresses {
            defer { client.disconnect(from: address) }
            var cursor: UInt32? = 0
            while found.count < limit, let first = cursor,
                case .chunks(let chunks, let next)? = ask(disk, .chunks(from: first)),
                case .orphans(let orphans) = try admin.reply(to: .orphans(chunks), "meta discard")
            {
                found.formUnion(orphans)
                cursor = next
            }
        }
        return found
    }

    /// Returns nil if the disks have no complete checkpoint of the archive.
    func recover(_ archive: ArchiveCatalog.Archive) throws(MartletError) -> RecoveredState? {
        do throws(DecodeError) {
            return try RecoveredState(archive, &catalog)
        } catch {
            throw MartletError(
                .failed,
                "archive \(archive.id) cannot be decoded (\(error)): use the release that the "
                    + "masters last ran")
        }
    }

    /// The archives that reach beyond the restored dump. That of an earlier restore from an older
    /// dump has a higher position, but a lower slot.
    func archives(newerThan status: ArchiveStatus) -> [ArchiveCatalog.Archive] {
        guard let loaded = status.restoredFrom else { return [] }
        return catalog.archives.filter {
            $0.id != status.id && $0.position > loaded && $0.end > loaded.slot
        }
    }
}

extension Admin {
    func archiveStatus() throws(MartletError) -> ArchiveStatus {
        guard case .archive(let status) = try reply(to: .archive) else {
            throw MartletError(file: .io, "archive")
        }
        return status
    }
}
