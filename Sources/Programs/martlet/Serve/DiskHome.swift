// Where a disk last ran. A disk that starts elsewhere first asks that address whether its original
// is still running. A cloned machine thus stops before it contacts a master (S8).

import Base
import ClientSessions
import LogStore
import MartletKit
import Platform
import Transport
import Wire

struct DiskHome: Equatable {
    private static let timeout = Interval.seconds(3)

    private let network: String
    /// A clone may advertise the host name of its original, but it has booted separately.
    private let boot: String
    /// A copy of a whole cell has other masters, and displaces nothing.
    private let masters: [String]

    init(at network: String, in cell: CellTarget) {
        (self.network, boot) = (network, Machine.bootID)
        masters = cell.masters.map(\.address.network)
    }

    /// Returns nil for a disk that is new, or last ran with an earlier release.
    private init?(of folder: String) {
        let words = (try? TextFile(reading: folder + "/home"))?.lines.map { String($0.content) }
        guard let words, words.count > 2 else { return nil }
        (network, boot, masters) = (words[0], words[1], Array(words[2...]))
    }

    func isOnAnotherHost(than folder: String) -> Bool {
        DiskHome(of: folder).map { NetworkName($0.network)?.host != NetworkName(network)?.host }
            ?? false
    }

    func keep(in folder: String) throws(MartletError) {
        guard self != DiskHome(of: folder) else { return }
        let lines = ([network, boot] + masters).map { $0 + "\n" }
        try LocalFile.write(Array(lines.joined().utf8), to: folder + "/home")
    }

    /// The refusal for each folder that is a copy of a running disk.
    static func copies(among disks: [(folder: String, home: DiskHome)], in cell: CellTarget)
        throws(MartletError) -> [String: MartletError]
    {
        let moved = disks.compactMap { folder, new -> (folder: String, network: String)? in
            guard let old = DiskHome(of: folder), old != new,
                old.masters.contains(where: new.masters.contains)
            else { return nil }
            return (folder, old.network)
        }
        guard !moved.isEmpty else { return [:] }
        let client: ArchiveClient
        do throws(ClientError) {
            client = try ArchiveClient(of: cell, timeout: timeout)
        } catch { throw MartletError(error) }
        defer { client.close() }
        let copies = inParallel(moved, threads: moved.count) { disk -> (String, MartletError)? in
            // The old address of a disk that has really moved does not answer.
            let address = PeerAddress(network: disk.network, socket: "", machine: "")
            guard case .listing(let listing)? = try? client.ask(address, .list),
                listing.disk == DiskFolder.superblock(of: disk.folder)?.disk
            else { return nil }
            let text =
                "the disk in \(disk.folder) is in use by the chunk server at \(disk.network), and "
                + "was not modified. On a cloned machine, use a new --dir and empty disks"
            return (disk.folder, MartletError(.refusedAsUnsafe, text))
        }
        return Dictionary(uniqueKeysWithValues: copies.compactMap { $0 })
    }
}
