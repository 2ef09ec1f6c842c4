// Holds this client to the quotas of users and groups (Q3). A call is refused before it is
// accepted, so the masters never have to refuse a journal or a size.

import Base
import ClientPure
import ClientSessions
import Platform
import Wire

final class OwnerQuotas: Sendable {
    /// The client's open files, and the commit of its journal.
    struct Buffers: Sendable {
        let files: any OpenFiles
        let commitJournal: @Sendable (Deadline) throws(FileError) -> Void
    }
    private static let orphanPoll = Interval.milliseconds(100)
    /// The kernel reports the end of a handle after close(2) has returned.
    private static let closeDelay = Interval.milliseconds(500)

    private let masters: MasterSession
    private let rooms = Locked(OwnerRooms())
    /// The layers that have them are above this one. Nil once the client has stopped.
    let buffers = Locked<Buffers?>(nil)

    init(masters: MasterSession) { self.masters = masters }

    func fits(_ charge: OwnerCharge, in tenure: OwnerRooms.Tenure, now: Instant) -> Bool {
        rooms.withLock { $0.verdict(on: charge, in: tenure, now: now) } == .fits
    }
    /// Reserves the room for a call, if it is known to have some. `end` must follow.
    func begin(_ charge: OwnerCharge, in tenure: OwnerRooms.Tenure) -> Bool {
        let now = BootClock.now()
        return rooms.withLock { rooms in
            guard rooms.verdict(on: charge, in: tenure, now: now) == .fits else { return false }
            rooms.begin(charge)
            return true
        }
    }
    func end(_ charge: OwnerCharge, used: VolumeUsage) {
        let now = BootClock.now()
        rooms.withLock { $0.end(charge, used: used, now: now) }
    }
    func add(_ charge: OwnerCharge, now: Instant) { rooms.withLock { $0.add(charge, now: now) } }

    /// Counts a change that the masters have checked themselves.
    func note(_ change: Change, _ outcome: Outcome) {
        switch (change, outcome) {
        case (.create, .created(let new, _)):
            add(OwnerCharge(new.usage, to: new.owners), now: BootClock.now())
        case (.setAttributes(_, let new), _) where new.namesOwner: rooms.withLock { $0.expire() }
        case (.volume(.clone), _), (.volume(.cloneContent), _), (.volume(.undelete), _),
            (.volume(.restoreDeleted), _):
            rooms.withLock { $0.expire() }
        default: break
        }
    }

    /// The bytes of an open file that are not yet in its size at the masters or in the journal.
    func bufferedGrowth(of inode: InodeID) -> UInt64 {
        buffers.withLock { $0 }?.files.use(of: inode)?.growth ?? 0
    }

    /// Asks the masters until the charge fits, or the lease has ended. The caller must be outside
    /// the volume's gate. Errors: quota, interrupted, timedOut.
    func obtain(_ charge: OwnerCharge, in tenure: OwnerRooms.Tenure, _ deadline: Deadline)
        throws(FileError)
    {
        let start = BootClock.now()
        while true {
            let now = BootClock.now()
            let (verdict, marks) = rooms.withLock {
                (
                    $0.verdict(on: charge, in: tenure, now: now),
                    $0.marks(of: charge.owners, now: now)
                )
            }
            if verdict == .fits { return }
            if verdict == .exceeds { try commitGrowth(of: charge.owners, deadline) }
            let query = AccountQuery.rooms(tenure.volume, marks.map(\.owner))
            guard
                case .rooms(let found) = try masters.ask(.account(AccountRequest(query)), deadline),
                found.count == marks.count
            else { return try deadline.pause(Limits.retryFirst) }
            let answered = BootClock.now()
            let left = rooms.withLock { rooms in
                for (mark, room) in zip(marks, found) {
                    rooms.learn(
                        room.free, at: mark, in: tenure, isCommitted: verdict == .exceeds,
                        now: answered)
                }
                return rooms.verdict(on: charge, in: tenure, now: answered)
            }
            guard verdict == .exceeds, left == .exceeds else { continue }
            // Clients release a file some time after its removal (K13).
            guard found.contains(where: { $0.soon != $0.free }),
                answered - start < Limits.orphanTime
            else { throw .quota }
            let kept = answered - start < Self.closeDelay ? .zero : keptUsage(of: charge.owners)
            guard
                found.allSatisfy({
                    $0.free.combined(with: $0.soon - kept, max).covers(charge.usage)
                })
            else { throw .quota }
            try deadline.pause(Self.orphanPoll)
        }
    }

    /// The removed files of some owners that this client still has open.
    private func keptUsage(of owners: FileOwners) -> VolumeUsage {
        guard let files = buffers.withLock({ $0 })?.files else { return .zero }
        return files.inodes.compactMap(files.use).filter { $0.owners == owners }
            .reduce(.zero) { $0.combined(with: $1.kept, &+) }
    }

    private func commitGrowth(of owners: FileOwners, _ deadline: Deadline) throws(FileError) {
        guard let buffers = buffers.withLock({ $0 }) else { return }
        let grown = buffers.files.written.compactMap(buffers.files.use).filter {
            $0.growth > 0 && $0.volume != .none && $0.owners.overlaps(owners)
        }
        try buffers.files.settle(grown.map(\.inode), deadline)
        try buffers.commitJournal(deadline)
    }
}
