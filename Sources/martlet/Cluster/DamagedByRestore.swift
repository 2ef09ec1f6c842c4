// The files that lost data in a metadata restore, as the leader's audit found them.

import Base
import Client
import Glibc
import MartletKit
import Wire

struct DamagedByRestore {
    /// Files that certainly lost data; the first ones, unless all were requested.
    private(set) var lost: [RestoreLoss] = []
    /// Files whose holes may once have held data.
    private(set) var suspect: [RestoreLoss] = []
    /// The number of all files that certainly lost data.
    private(set) var count = 0
    /// An upper bound on the files that the audit has yet to check.
    private(set) var unchecked: UInt64 = 0

    /// Gives an unfinished audit two seconds, which suffice in a small cell with a new leader.
    init(_ fileSystem: FileSystem, all: Bool = false) throws(MartletError) {
        var page = try Self.page(after: 0, fileSystem)
        let end = Clock.now + .seconds(2)
        while page.unchecked > 0, Clock.now < end {
            usleep(100_000)
            page = try Self.page(after: 0, fileSystem)
        }
        while true {
            unchecked = max(unchecked, page.unchecked)
            lost += page.files.filter(\.isCertain)
            suspect += page.files.filter { !$0.isCertain }
            guard let next = page.next, all || lost.isEmpty && page.lost > 0 else { break }
            page = try Self.page(after: next, fileSystem)
        }
        count = page.next == nil ? lost.count : Int(clamping: page.lost)
    }

    private static func page(
        after cursor: UInt64, _ fileSystem: FileSystem
    ) throws(MartletError) -> RestoreLosses {
        do throws(FileError) {
            let reply = try fileSystem.query(.restoreLosses(after: cursor))
            guard case .restoreLosses(let page) = reply else { throw .io }
            return page
        } catch {
            // Leaders of older releases do not audit.
            if error == .notSupported { return RestoreLosses() }
            throw MartletError(file: error, "restore audit")
        }
    }

    var cause: String {
        let names = lost.prefix(20).map(\.name.printable)
        return "\(count) \(count == 1 ? "file" : "files") of the restored dump lost data: "
            + names.joined(separator: ", ")
            + (count > names.count ? " and \(count - names.count) more" : "")
    }
    var next: String {
        "martlet fsck lists the files; remove them, or replace them from a backup "
            + "(martlet put --force)"
    }
    var json: [JSON] { lost.map(\.json) }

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
            ? "data was deleted after the metadata dump"
            : "has holes that may have held data at the time of the metadata dump"
    }
    /// Has the fields of `DamagedFile.json`.
    var json: JSON {
        .object([
            ("id", .string("\(inode)/\(offset)")),
            ("path", path.isEmpty ? .null : .string(path.name)), ("offset", .unsigned(offset)),
            ("length", .integer(Int64(length))), ("chunkserver", .string("")),
            ("set", .unsigned(set.rawValue)), ("lost", .bool(isCertain)),
        ])
    }
}
