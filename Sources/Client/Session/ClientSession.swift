// One session at the masters, and the state that ends with it.

package import Base
import ClientPure
import Platform
import Synchronization

/// One session at the masters (M12). Files belong to the session that opened them.
package final class ClientSession: Sendable {
    package let id: SessionID
    private let dead = Atomic<Bool>(false)
    private let upgraded = Atomic<Bool>(false)
    private let askedUpgrade = Atomic<Bool>(false)
    private let alive = Atomic<Int64>(0)
    private let leaseEnd = Atomic<Int64>(0)
    private let fences = Atomic<UInt64>(0)
    /// The sequence numbers of its changes.
    let window = Monitor(RequestWindow(bound: Limits.repliesPerSession))
    package let extends = ExtendQueue()
    package let permits = Permits()

    package init(id: SessionID) { self.id = id }
    /// The session has ended at the masters, which execute none of its requests any more.
    package var isDead: Bool { dead.load(ordering: .acquiring) }
    package func die() { dead.store(true, ordering: .releasing) }

    /// Runs requests in this session. Returns nil if they have failed because it has ended.
    @discardableResult package func unlessEnded<Value>(_ requests: () throws(FileError) -> Value)
        throws(FileError) -> Value?
    {
        do throws(FileError) {
            return try requests()
        } catch {
            guard error == .io, isDead else { throw error }
            return nil
        }
    }

    /// Whether the features of the current release are on. It is false until the leader says so.
    package var isUpgraded: Bool { upgraded.load(ordering: .relaxed) }
    package var knowsUpgrade: Bool { askedUpgrade.load(ordering: .acquiring) }
    func learn(_ rules: Rules) {
        if rules.isUpgraded { upgraded.store(true, ordering: .relaxed) }
        askedUpgrade.store(true, ordering: .releasing)
    }

    /// A version of the fence list that contains its predecessors and the earlier holders of its
    /// locks, or 0. The masters do not wait for a set that they cannot reach, so its primary must
    /// refuse writes until it has that list.
    package var fenceVersion: UInt64 { fences.load(ordering: .acquiring) }
    package func learn(fenceVersion: UInt64) { fences.max(fenceVersion, ordering: .releasing) }

    /// Whether the session cannot have expired yet. Delegations count only while this holds.
    package func hasLease(at now: Instant) -> Bool {
        !isDead && now.nanoseconds < leaseEnd.load(ordering: .acquiring)
    }
    /// The masters renewed the session after `sent`. Their clock may run an eighth faster (M14).
    func extendLease(from sent: Instant) {
        leaseEnd.max((sent + Limits.sessionTerm * 7 / 8).nanoseconds, ordering: .releasing)
    }

    /// The send time of the last request that the masters answered in this session.
    package var aliveAt: Instant { Instant(nanoseconds: alive.load(ordering: .acquiring)) }
    func live(at sent: Instant) {
        alive.max(sent.nanoseconds, ordering: .releasing)
    }
}
