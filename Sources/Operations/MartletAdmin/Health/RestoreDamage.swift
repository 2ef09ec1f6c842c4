// The files that lost data in a restore or with a lost set, as the leader's audit found them.

import Base
import Glibc
package import MartletKit
import Platform
package import Wire

package struct RestoreDamage {
    /// Files that certainly lost data; the first ones, unless all were requested.
    private(set) var lost: [RestoreLoss] = []
    /// Files whose holes may once have held data.
    private(set) var suspect: [RestoreLoss] = []
    /// The number of all files that certainly lost data.
    private(set) var count = 0
    /// An upper bound on the files that the audit has yet to check.
    private(set) var unchecked: UInt64 = 0

    /// With `waits`, gives an unfinished audit two seconds, enough for a small cell's new leader.
    init(_ admin: Admin, all: Bool = false, waits: Bool = true) throws(MartletError) {
        var page = try Self.page(after: 0, admin)
        let end = BootClock.now() + .seconds(2)
        while waits, page.unchecked > 0, BootClock.now() < end {
            usleep(100_000)
            page = try Self.page(after: 0, admin)
        }
        while true {
            unchecked = max(unchecked, page.unchecked)
            lost += page.files.filter(\.isCertain)
            suspect += page.files.filter { !$0.isCertain }
            guard let next = page.next, all || lost.isEmpty && page.lost > 0 else { break }
            page = try Self.page(after: next, admin)
        }
        count = page.next == nil ? lost.count : Int(clamping: page.lost)
    }

    /// A complete audit with these results.
    package init(files: [RestoreLoss] = []) {
        lost = files.filter(\.isCertain)
        suspect = files.filter { !$0.isCertain }
        count = lost.count
    }

    private static func page(after cursor: UInt64, _ admin: Admin) throws(MartletError)
        -> RestoreLosses
    {
        let reply = try admin.reply(to: .restoreLosses(after: cursor), "restore audit")
        guard case .restoreLosses(let page) = reply else {
            throw MartletError(file: .io, "restore audit")
        }
        return page
    }

    /// A mirror that has lost data still receives snapshots, because those bring only changes.
    package static func warning(forMirror path: RemotePath, _ admin: Admin) throws(MartletError)
        -> String?
    {
        let files = try RestoreDamage(admin, all: true).lost.filter {
            $0.path.split(separator: UInt8(ascii: "/")).map(Array.init).starts(with: path.names)
        }
        guard !files.isEmpty else { return nil }
        return "in the mirror, \(RestoreDamage(files: files).cause). Keep the source, and run "
            + "martlet health in the mirror's cell"
    }

    var isClean: Bool { count == 0 && unchecked == 0 }
    var cause: String {
        let names = lost.prefix(20).map(\.name.printable)
        return "\(count) \(count == 1 ? "file" : "files") lost data: "
            + names.joined(separator: ", ")
            + (count > names.count ? " and \(count - names.count) more" : "")
    }
    var next: String {
        "martlet fsck lists the files; remove them, or replace them from a backup "
            + "(martlet put --force)"
            + (lost.contains(where: \.inode.isHistorical)
                ? "; remove the snapshots that have such files (martlet snapshot remove)" : "")
            + "; a mirror needs a new snapshot as a full stream (martlet snapshot send, snapshot "
            + "receive --force)"
    }

    var progress: String? {
        unchecked == 0 ? nil : "restore audit: up to \(unchecked) files are not checked yet"
    }
    var note: String? {
        progress
            ?? (suspect.isEmpty
                ? nil : "restore audit: some sparse files may have lost data; see martlet fsck")
    }
}

extension RestoreLoss {
    var name: String { path.isEmpty ? "inode \(inode)" : path.name }
    var problem: String {
        isCertain
            ? "data was lost with its disks, or was deleted after a restored metadata dump"
            : "has holes that may have held data before a restore or an accepted loss"
    }
    /// Has the fields of `DamagedFile.json`.
    var json: JSON {
        JSON([
            "id": "\(inode)/\(offset)", "path": path.isEmpty ? nil : path.name, "offset": offset,
            "length": length, "chunkserver": "", "set": set.rawValue, "lost": isCertain,
        ])
    }
}
