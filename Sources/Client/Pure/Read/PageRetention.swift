// Whether an open may keep the kernel's cached pages of a file (K11, decision 0059).
//
//   the pages      event                                                     next
//   (closed file)  opened with the tag that it had at its close              current or unconfirmed
//   (closed file)  opened with another tag                                   outdated
//   unconfirmed    the leader confirms that no other client has written      current
//   any            another client may have written without a commit          outdated
//   any            a local write fails, is lost, or bypasses the page cache  diverged
//   any            the kernel has finished an open that drops them           current
//
// While the file is open, `InvalidationOrder` handles the changes that its attributes show.

package import Base

package struct PageRetention: Sendable {
    package enum Trust: Equatable, Sendable {
        case current
        /// A change of this client may hide a write that another one made after this ctime.
        case unconfirmed(since: Timestamp)
        case outdated
        case diverged
    }
    /// Identifies the doubts that an open removes by dropping the pages.
    package struct Drop: Sendable {
        fileprivate let doubts: Int
    }

    package private(set) var trust = Trust.current
    /// This process knows that the kernel may have pages. An open drops all others.
    package private(set) var hasPages = false
    private var doubts = 0

    package init() {}
    /// The state of pages that have outlived the file's last close.
    package init(_ trust: Trust) { (self.trust, hasPages) = (trust, true) }

    package mutating func markCached() { hasPages = true }
    package mutating func markOutdated() { doubt(trust == .diverged ? .diverged : .outdated) }
    package mutating func markDiverged() { doubt(.diverged) }
    private mutating func doubt(_ new: Trust) {
        if hasPages { (trust, doubts) = (new, doubts + 1) }
    }

    /// The leader knows of no write that a change of this client could have hidden.
    package mutating func confirm() { if case .unconfirmed = trust { trust = .current } }
    /// No other client has ever had access to the file, so its tag does not matter.
    package mutating func markExclusive() { if trust != .diverged { trust = .current } }

    /// The kernel drops the pages some time after the reply to an open. A concurrent open can
    /// return earlier, so it must drop them too.
    package var drop: Drop { Drop(doubts: doubts) }
    /// The kernel has used the handle of that open.
    package mutating func finish(_ drop: Drop) { if drop.doubts == doubts { trust = .current } }
}
