// Remembers what the kernel's pages of closed files contain, until the kernel forgets those files
// (K11). A mount can refer to millions of files, so each record is one 64-bit hash.

import Base
import ClientPure
import ClientSessions

/// Guarded by the lock of the `OpenTable`, so a file has either a record or an `InodeState`.
struct PageLedger {
    private typealias Record = InodeReferences.Pages

    private let references: InodeReferences
    /// Part of every hash, so that an increment outdates all records.
    private var epoch = 0
    /// The ctimes of unconfirmed records. They are hashed too, so eviction outdates a record.
    private var unconfirmed = RecentTable<InodeID, Timestamp>(generation: 32_768)

    init(_ references: InodeReferences) { self.references = references }

    /// Applies the record of a file that enters the table.
    func restore(_ inode: InodeID, _ state: inout InodeState) {
        let saved = references.pages(of: inode)
        guard saved != .absent else { return }
        if saved == record(of: state, since: nil) {
            state.pages.inherit(.current)
        } else if let since = unconfirmed[inode], saved == record(of: state, since: since) {
            state.pages.inherit(.unconfirmed(since: since))
        } else {
            state.pages.retention = PageRetention(saved == .diverged ? .diverged : .outdated)
        }
    }

    /// Records the pages of a file that leaves the table.
    mutating func save(_ inode: InodeID, _ state: InodeState) {
        guard state.pages.retention.hasPages else { return }
        var saved = Record.diverged
        // The buffered writes of a removed file are discarded.
        if state.pages.order.isCurrent, !state.isRemoved {
            switch state.pageTrust {
            case .current: saved = record(of: state, since: nil)
            case .unconfirmed(let since):
                unconfirmed.set(inode, to: since)
                saved = record(of: state, since: since)
            case .outdated, .diverged: break
            }
        }
        references.setPages(of: inode, to: saved)
    }

    func discard(_ inode: InodeID) {
        if references.pages(of: inode) != .absent { references.setPages(of: inode, to: .diverged) }
    }
    mutating func discardAll() { epoch += 1 }

    private func record(of state: InodeState, since: Timestamp?) -> Record {
        var hasher = Hasher()
        hasher.combine(CacheTag(truncation: state.map.truncation, attributes: state.attributes))
        hasher.combine(since)
        hasher.combine(epoch)
        return Record(hash: hasher.finalize())
    }
}

extension InodeState {
    /// Whether the file has changed since the caches were last known to reflect all writes.
    var hasUnvalidatedChange: Bool { validity.validatedChange < attributes.changed }
    /// Whether a change of this client may hide a write of another one.
    var mayHideWrite: Bool { handles.isShared && hasUnvalidatedChange }

    /// How far the kernel's pages can be trusted once all invalidations have finished.
    var pageTrust: PageRetention.Trust {
        pages.retention.trust == .current && pages.retention.hasPages && mayHideWrite
            ? .unconfirmed(since: validity.validatedChange) : pages.retention.trust
    }
}
