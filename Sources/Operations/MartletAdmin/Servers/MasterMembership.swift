// Adds and removes masters, and transfers the leadership (M17).

package import Base
import ClientAdmin
package import ClientSessions
import Glibc
package import MartletKit
import Platform
import Transport
package import Wire

package struct MasterMembership {
    private let admin: Admin
    /// The command, for error messages.
    private let what: String
    private let deadline: Instant

    package init(_ admin: Admin, _ what: String, until deadline: Instant) {
        self.admin = admin
        self.what = what
        self.deadline = deadline
    }

    package func status() throws(MartletError) -> CellStatus { try admin.status(what) }
    private func master(_ id: MasterID) throws(MartletError) -> MasterStatus? {
        try status().masters.first { $0.id == id }
    }
    /// Fails unless the master is a member.
    package func check(_ id: MasterID) throws(MartletError) {
        guard try master(id) != nil else {
            throw MartletError(
                .notFound, "\(what): \(Refusal(.unknownMaster, UInt64(id.rawValue)))")
        }
    }

    private func order(_ order: MasterOrder) throws(MartletError) -> Refusal? {
        try attempt(what) { () throws(FileError) in try admin.fileSystem.admin.order(order) }
    }
    private func fail(_ refusal: Refusal) -> MartletError {
        MartletError(
            refusal.cause == .unknownMaster ? .notFound : .refusedAsUnsafe, "\(what): \(refusal)")
    }

    /// A new master must be up, have the key, and be empty.
    package func checkNew(_ target: MasterTarget, _ id: MasterID) throws(MartletError) {
        let view: MastersView
        do throws(ClientError) {
            view = try target.ask(admin.target.cell, admin.target.keys)
        } catch {
            let failure = MartletError(error)
            throw MartletError(
                failure.status,
                "master \(id) at \(target.address.network) cannot be added: \(failure.message)")
        }
        let known = try status().masters
        guard !known.contains(where: { $0.id == id }) else {
            throw MartletError(
                .refusedAsUnsafe, "\(what): master \(id) is already a member (martlet master list)")
        }
        guard view.membership.number == 0, view.end == .none else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(what): master \(id) at \(target.address.network) is not new: start it with "
                    + "--join on an empty directory")
        }
    }

    /// Asks the leader to add a master. The master is a member once `awaitMembership` returns.
    package func add(_ id: MasterID, at address: PeerAddress, replacing old: MasterID?)
        throws(MartletError)
    {
        if let refusal = try order(.add(id, address, replacing: old)),
            // A retried request is refused, although the first attempt succeeded.
            try master(id)?.address.network != address.network
        {
            throw fail(refusal)
        }
    }

    /// The leader accepts an order shortly before its log entry is chosen.
    package func awaitMembership(of id: MasterID) throws(MartletError) {
        while try master(id) == nil { try pause("master \(id) did not join in time") }
    }

    /// Done when a new master has caught up and votes.
    package func progress(of id: MasterID) throws(MartletError) -> TaskProgress {
        let status = try status()
        guard let master = status.masters.first(where: { $0.id == id }) else {
            throw MartletError(.failed, "\(what): master \(id) was removed in the meantime")
        }
        let lag = master.lag(behind: status.chosen)
        let blocker =
            master.isUp
            ? "master \(id), which is \(lag) log entries behind"
            : "master \(id), which does not answer"
        return TaskProgress(
            done: master.isVoter ? 1 : 0, mark: lag / Limits.learnerLag, total: 1, unit: "masters",
            blocker: master.isVoter ? nil : blocker, left: nil)
    }

    /// Removes a master and waits until it has no vote.
    package func remove(_ id: MasterID) throws(MartletError) {
        try check(id)
        // A retried request finds the master already removed.
        if let refusal = try order(.remove(id)), refusal.cause != .unknownMaster {
            throw fail(refusal)
        }
        while try master(id) != nil { try pause("master \(id) was not removed in time") }
    }

    /// Transfers the leadership and returns the new leader.
    package func transfer(_ id: MasterID?) throws(MartletError) -> MasterID {
        let before = try status().masters.first(where: \.isLeader)?.id
        if let id { try check(id) }
        if let refusal = try order(.transfer(id)) { throw fail(refusal) }
        while true {
            let now = try status().masters.first(where: \.isLeader)?.id
            if let now, id.map({ $0 == now }) ?? (now != before) { return now }
            try pause("the leadership was not transferred in time")
        }
    }

    /// Sleeps briefly between polls. After the deadline, fails with the message `missing`.
    package func pause(_ missing: String) throws(MartletError) {
        guard BootClock.now() < deadline else {
            throw MartletError(.timedOut, "\(what): \(missing)")
        }
        usleep(50_000)
    }
}
