// Random messages about totals, owners and the history of changes.

import Base
import Wire

extension Samples {
    mutating func author() -> Author {
        Author(.init(user: flag() ? number() : nil, program: bytes(), host: bytes(), key: number()))
    }
    private mutating func owner() -> FileOwner { FileOwner(flag() ? .user : .group, number()) }
    private mutating func usage() -> VolumeUsage { VolumeUsage(bytes: number(), files: number()) }
    private mutating func totals() -> DirectoryTotals {
        DirectoryTotals(
            bytes: number(), files: number(), directories: number(), links: number(),
            changed: time())
    }

    mutating func accountChanges() -> [Change] {
        let (first, second) = (author(), author())
        let end = FileEnd(inode: name(), end: 7, truncation: number(), modified: time())
        let ends = [first, first, nil, second].map { writer in
            var file = end
            file.writer = writer
            return file
        }
        let entries = [first, nil, second, second].flatMap { author in
            [
                JournalEntry(time: time(), change: .truncate(name(), size: 1), author: author),
                JournalEntry(time: time(), change: .releaseOrphans([name()])),
            ]
        }
        return [
            .extend(ends), .journal(entries), .volume(.keepChanges(name(), .standard)),
            .volume(.limitOwner(name(), owner(), OwnerQuota(bytes: 7))),
        ]
    }

    mutating func accountQueries() -> [MetadataQuery] {
        let position = ChangePosition(sequence: number(), number: number())
        let queries: [AccountQuery] = [
            .totals(name(), after: 7), .quotas(name()), .start(path: bytes(), seconds: number()),
            .changes(path: bytes(), after: position), .rooms(name(), [owner()]),
            .gather(name(), round: number()), .committed(round: number()),
            .owners(name(), from: owner(), limit: number()), .histories([name()]), .crowded, .audit,
        ]
        return queries.map { .read(.volume(.account(AccountRequest($0, bytes: number())))) }
    }

    mutating func accountReplies() -> [MetadataReply] {
        let own = OwnerUsage(owner(), used: usage(), own: OwnerQuota(files: 3), limit: usage())
        let volume = VolumeOwners(path: bytes(), used: usage(), quota: usage(), owners: [own])
        var record = ChangeRecord(number: number(), time: time(), .moved, name(), .directory)
        (record.path, record.source) = (bytes(), bytes())
        record.permissions = .init(mode: number(), user: number(), group: number())
        record.origin = .init(user: 7, program: bytes(), host: bytes(), key: text(), client: text())
        let page = TotalsPage(
            totals: totals(),
            subdirectories: [.init(name: bytes(), inode: name(), totals: totals())],
            links: [.init(inode: name(), totals: totals(), countedIn: nil)], next: 7)
        let position = ChangePosition(sequence: number(), number: number())
        let replies: [AccountReply] = [
            .totals(page), .volumes([volume]), .crowded([volume], count: number()),
            .start(ChangeStart(position: position, last: number(), unrecorded: [bytes()])),
            .changes(ChangePage(records: [record], through: 1, last: 2, dropped: 3)),
            .rooms([OwnerRoom(free: usage(), soon: usage())]), .owners([own], next: owner()),
            .histories([HistoryStatus(retention: .standard, bytes: number())]), .audit(faults: 1),
            .gathering(round: 1, awaited: 2, late: 3),
        ]
        var lease = WriteLease(volume: name(), barrier: name(), allowance: usage(), goal: 2)
        lease.limitsOwners = true
        return replies.map { .volume(.account($0)) } + [.outcome(.leased(lease))]
    }
}
