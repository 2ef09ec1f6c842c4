// Which masters are there, asked one by one: what an operator needs to know just when no majority
// of them answers, and of each what only it can say.

import Base
package import Client
package import MartletKit
import Placement
import Transport
import Wire

/// What every master of a cell says, whether it leads or not.
struct MasterAnswers {
    struct Answer {
        var master: MasterTarget
        var result: Result<MastersView, ClientError>

        var view: MastersView? { try? result.get() }
        /// Its id if it is known, and its address.
        var name: String {
            let id = view?.id ?? master.id
            return (id.map { "master \($0)" } ?? "a master") + " at \(master.address.network)"
        }
        var state: String {
            switch result {
            case .success: "up"
            case .failure(.unreachable(let reason)), .failure(.session(let reason)):
                "no answer: \(reason)"
            case .failure(.refused(_, let reason)): "refuses the connection: \(reason)"
            case .failure(.revoked): "refuses this key"
            }
        }
    }
    let answers: [Answer]

    /// Asks all at once: as long as the slowest one takes, some seconds at the most.
    private static func ask(_ masters: [MasterTarget], _ target: CellTarget) -> [Answer] {
        inParallel(masters, threads: masters.count) { master in
            do throws(ClientError) {
                return Answer(
                    master: master, result: .success(try master.ask(target.cell, target.keys)))
            } catch { return Answer(master: master, result: .failure(error)) }
        }
    }

    init(_ target: CellTarget) {
        let told = Self.ask(target.masters, target)
        // Those that were not named, as the latest word of one that was says.
        let latest = told.compactMap(\.view).max { $0.membership.number < $1.membership.number }
        let others = (latest?.membership.members ?? []).filter { member in
            !told.contains {
                ($0.view?.id ?? $0.master.id) == member.id
                    || $0.master.address.network == member.address.network
            }
        }
        answers =
            told + Self.ask(others.map { MasterTarget(id: $0.id, address: $0.address) }, target)
    }

    /// Masters that somebody still names, and that run, although the cell removed them.
    static func removed(_ target: CellTarget, _ status: CellStatus) -> [Answer] {
        let strange = target.masters.filter { told in
            !status.masters.contains {
                $0.id == told.id || $0.address.network == told.address.network
            }
        }
        return ask(strange, target).filter { answer in
            answer.view.map { view in !status.masters.contains { $0.id == view.id } } ?? false
        }
    }

    var up: [MastersView] { answers.compactMap(\.view) }
    /// None of those that answer has anything in its log: the cell has not begun.
    private var isNew: Bool { !up.isEmpty && up.allSatisfy { $0.end == .none } }
    private var voters: Int {
        up.max { $0.membership.number < $1.membership.number }?.membership.voters.count
            ?? answers.count
    }

    /// A master that does not answer here, although another one follows it.
    fileprivate var unreachableLeader: Answer? {
        guard let id = up.compactMap(\.leader).first(where: { id in !up.contains { $0.id == id } })
        else { return nil }
        let address = up.compactMap { $0.membership[id]?.address.network }.first
        return answers.first { $0.master.id == id || $0.master.address.network == address }
    }

    /// What is missing, in one line.
    var summary: String {
        let count = "\(up.count) of \(answers.count) masters answer"
        if isNew { return count + "; a new cell starts when all of them are up" }
        let needed = voters / 2 + 1
        return count + ", \(needed) are needed"
            + (up.count >= needed ? ": they are electing a leader" : "")
    }
    /// A line for each master.
    var lines: [String] { answers.map { "  \($0.name): \($0.state)" } }
}

extension MartletError {
    /// No connection to a cell; where nobody leads it, with a line for each master.
    package init(_ error: ClientError, of target: CellTarget) {
        self.init(error)
        guard status == .unreachable else { return }
        let masters = MasterAnswers(target)
        if let leader = masters.unreachableLeader {
            let cause = "this host cannot reach the leader at \(leader.master.address.network)"
            let remedy = "repair the link, or run martlet master transfer on another host"
            message = (["\(cause): \(remedy)"] + masters.lines).joined(separator: "\n")
            return
        }
        if case .unreachable(let reason) = error, !masters.up.isEmpty {
            message = "the cell has no leader: \(reason)"
        }
        message = ([message, masters.summary] + masters.lines).joined(separator: "\n")
    }
}
