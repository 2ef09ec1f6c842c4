// Queries each master separately, to diagnose a cell that has no quorum.

import Base
package import ClientSessions
package import MartletKit
import Placement
import Platform
import Transport
import Wire

/// The replies of all masters of a cell, whether they lead or not.
struct MasterProbe {
    struct Answer {
        var master: MasterTarget
        var result: Result<MastersView, ClientError>

        var view: MastersView? { try? result.get() }
        /// The master's ID, if known, and its address.
        var name: String {
            let id = view?.id ?? master.id
            return (id.map { "master \($0)" } ?? "a master") + " at \(master.address.network)"
        }
        func state(_ diagnosis: QuorumDiagnosis) -> String {
            switch result {
            case .success(let view): diagnosis.state(of: view)
            case .failure(.unreachable(let reason)), .failure(.session(let reason)):
                "no answer: \(reason)"
            case .failure(.refused(_, let reason)): "refuses the connection: \(reason)"
            case .failure(.local(let reason)): "not queried: \(reason)"
            case .failure(.revoked): "refuses this key"
            }
        }
    }
    let answers: [Answer]

    /// Queries the masters in parallel. Takes a few seconds at most.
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
        // Also query members that only the newest reported membership names.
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

    /// The configured masters that are still running although the cell removed them.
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
    fileprivate var diagnosis: QuorumDiagnosis { QuorumDiagnosis(up, asked: answers.count) }

    /// A master that does not answer here, although another one follows it.
    fileprivate var unreachableLeader: Answer? {
        guard let id = up.compactMap(\.leader).first(where: { id in !up.contains { $0.id == id } })
        else { return nil }
        let address = up.compactMap { $0.membership[id]?.address.network }.first
        return answers.first { $0.master.id == id || $0.master.address.network == address }
    }

    /// Whether a master runs although it has not answered.
    fileprivate var hasSilentListener: Bool {
        answers.contains { answer in
            guard case .failure(.unreachable) = answer.result else { return false }
            return answer.master.address.acceptsConnections(within: .milliseconds(100))
        }
    }

    /// A line for each master.
    var lines: [String] { answers.map { "  \($0.name): \($0.state(diagnosis))" } }
}

extension MartletError {
    /// The error for a failed connection. Without a leader, it lists the state of each master.
    package init(_ error: ClientError, of target: CellTarget) {
        self.init(error)
        if case .refused(let reason, _) = error, reason == .wrongKey || reason == .otherCell {
            let masters = MasterProbe(target)
            guard !masters.up.isEmpty else { return }
            let cause = "only some masters accept this key: check the others' addresses and keys"
            message = ([cause] + masters.lines).joined(separator: "\n")
        }
        guard status == .unreachable else { return }
        let masters = MasterProbe(target)
        if let leader = masters.unreachableLeader {
            let cause = "this host cannot reach the leader at \(leader.master.address.network)"
            let remedy = "repair the link, or run martlet master transfer on another host"
            message = (["\(cause): \(remedy)"] + masters.lines).joined(separator: "\n")
            quorumRemedy = remedy
            return
        }
        if case .unreachable(let reason) = error, !masters.up.isEmpty {
            message = "the cell has no leader: \(reason)"
        }
        message = ([message, masters.diagnosis.summary] + masters.lines).joined(separator: "\n")
        quorumRemedy = masters.diagnosis.remedy
        if masters.up.contains(where: { $0.leader == $0.id }) {
            message += "\na restored cell serves client keys only after martlet meta adopt"
        }
        if masters.hasSilentListener {
            message +=
                "\na silent master accepts TCP connections: it hangs, or large packets are "
                + "lost (check the MTU)"
        }
    }
}
