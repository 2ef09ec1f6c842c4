// The commands of one log entry, while the leader collects them.

import Base
import Consensus
import MasterState
import Supervisor
import Wire

/// The issuer of a command, which receives its outcome.
enum CommandOrigin: Sendable {
    case leader(Purpose)
    /// A client's request. `opensFile` means that the client also opens the file that it creates.
    case client(ReplyAddress, opensFile: Bool, isVouched: Bool)

    init(_ queued: QueuedChange) {
        var opensFile = false
        if case .create(let new) = queued.change { opensFile = new.kind == .file && new.isOpen }
        self = .client(queued.address, opensFile: opensFile, isVouched: queued.request.isVouched)
    }

    var address: ReplyAddress? {
        if case .client(let address, _, _) = self { address } else { nil }
    }
    var isVouched: Bool { if case .client(_, _, true) = self { true } else { false } }
}

/// What the leader remembers of an entry until it is applied or has failed.
struct ProposedEntry: Sendable {
    let tag: PaxosTag
    let since: Instant
    /// One for each command, in the same order.
    var origins: [CommandOrigin] = []
    /// The names that the commands create, unlink or replace.
    var names: [FileKey] = []
    /// The number of elementary changes in the commands.
    var work = 0
}

struct CommandBatch {
    /// With smaller entries, the leader applies one while the masters sync the next.
    private static let workLimit = 512

    private(set) var entry: ProposedEntry
    private let time: Timestamp
    private let date: Timestamp
    private var body = ByteWriter(capacity: 1_024)

    init(tag: PaxosTag, time: Timestamp, date: Timestamp, now: Instant) {
        (entry, self.time, self.date) = (ProposedEntry(tag: tag, since: now), time, date)
        body.write(0 as UInt32)
    }

    var isFull: Bool { body.count >= Limits.entry || entry.work >= Self.workLimit }

    /// Adds a command, and returns its work. `noteName` receives each name that it changes.
    mutating func append(
        _ action: Command.Action, from origin: CommandOrigin, by author: Author?,
        noteName: (FileKey) -> Void
    ) -> Int {
        Command(
            time: time(of: action), action: action, keyID: origin.address?.key ?? 0,
            isVouched: origin.isVouched, author: author
        ).encode(into: &body)
        entry.origins.append(origin)
        action.forEachChangedName { place in
            let name = FileKey.name(place)
            entry.names.append(name)
            noteName(name)
        }
        let work = action.work
        entry.work += work
        return work
    }

    mutating func finish() -> [UInt8] {
        body.patch(UInt32(entry.origins.count), at: 0)
        return body.bytes
    }

    /// The timestamp of a command. If a writer's clock is slightly ahead, the command uses the
    /// writer's time, so that no file time moves back. The leader's clock is not affected (M14).
    private func time(of action: Command.Action) -> Timestamp {
        let times: [Timestamp]
        switch action {
        case .client(_, _, _, .extend(let files, _)): times = files.map(\.modified)
        case .client(_, _, _, .journal(let entries)): times = entries.map(\.time)
        case .client(_, _, _, .publish(let request)): times = [request.publication.modified]
        default: return time
        }
        return time + (times.filter { $0 <= date + Limits.writerAhead }.reduce(date, max) - date)
    }
}

extension Command.Action {
    fileprivate var work: Int {
        guard case .client(_, _, _, let change) = self else { return 1 }
        let count =
            switch change {
            case .journal(let entries): entries.count
            case .extend(let files, _): files.count
            case .releaseOrphans(let files): files.count
            case .unlock(let locks): locks.count
            case .access(let times): times.count
            case .volume(.clone(let items)): items.count
            case .volume(.purge(let keys)): keys.count
            default: 1
            }
        return max(count, 1)
    }

    fileprivate func forEachChangedName(_ body: (NamePlace) -> Void) {
        guard case .client(_, _, _, let change) = self else { return }
        switch change {
        case .create(let creation): body(NamePlace(parent: creation.parent, name: creation.name))
        case .link(_, let parent, let name), .unlink(let parent, let name, _, _),
            .volume(.undelete(_, let parent, let name)):
            body(NamePlace(parent: parent, name: name))
        case .publish, .remove: change.places.forEach(body)
        case .volume(.restoreDeleted(let undeletion)): body(undeletion.place)
        case .volume(.clone(let items)):
            for item in items where item.action == .create {
                body(NamePlace(parent: item.target, name: item.name))
            }
        case .rename(let parent, let name, let newParent, let newName, let flags, _, _, _):
            body(NamePlace(parent: newParent, name: newName))
            if flags.contains(.exchange) { body(NamePlace(parent: parent, name: name)) }
        default: break
        }
    }

    /// Whether later opens must wait for this command, because it depends on which files are open.
    var precedesOpens: Bool {
        guard case .client(_, _, _, let change) = self else { return false }
        switch change {
        case .unlink, .rename, .delegate, .publish, .remove: return true
        case .lock(let lock, _): return lock.flavour == .names || lock.isFileDelegation
        default: return false
        }
    }
}
