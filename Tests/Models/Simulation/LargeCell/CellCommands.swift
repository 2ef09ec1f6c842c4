// The requests that operator commands send, for measuring what they cost the leader.

import Base
import Wire

/// A command whose requests a modelled cell can replay.
package enum CellCommand: String, CaseIterable, Sendable {
    case status, health, info
}

extension ModelCell {
    func run(_ command: CellCommand) throws(CellFailure) {
        try fetchOverview()
        switch command {
        case .status: _ = try ask(.admin(.cell(.losses(after: 0))))
        case .health:
            var cursor: SetID? = SetID.none
            while let after = cursor {
                guard
                    case .cell(.faults(_, let next)) = try ask(.admin(.cell(.faults(after: after))))
                else { throw CellFailure("the leader does not list faults") }
                cursor = next
            }
            _ = try ask(.admin(.cell(.losses(after: 0))))
        case .info: try fetchFile()
        }
    }

    private func fetchOverview() throws(CellFailure) {
        var last: ServerID?
        while true {
            guard
                case .cell(.status(let page, let isLast)) = try ask(
                    .admin(.cell(.status(after: last))))
            else { throw CellFailure("the leader does not give its status") }
            if isLast { break }
            last = page.servers.last?.id
        }
        for query in [
            MetadataQuery.admin(.operations), .admin(.facts), .admin(.cell(.diagnostics)),
            .admin(.cell(.summary)),
        ] {
            if case .outcome(let outcome) = try ask(query) {
                throw CellFailure("the leader answers \(query) with \(outcome)")
            }
        }
    }

    /// Fetches the sets of the first GiB of a file.
    private func fetchFile() throws(CellFailure) {
        let name = InitialMetadata.fileName(ofSet: 0)
        guard case .outcome(.entry(let file)) = try ask(.read(.lookup(parent: .root, name: name))),
            case .outcome(.layout(let layout)) = try ask(
                .read(.layout(file.inode, first: 0, count: 16))),
            case .cell(.sets) = try ask(
                .admin(.cell(.sets(.named(layout.chunks.map(\.set)), after: .none))))
        else { throw CellFailure("the leader does not describe a file") }
    }
}
