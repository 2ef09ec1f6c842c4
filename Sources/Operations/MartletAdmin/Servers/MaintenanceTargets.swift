// The chunk servers and masters that the arguments of `martlet maintenance` name.

import Base
import MartletKit
import Wire

struct MaintenanceTargets {
    private(set) var servers: [ServerStatus] = []
    private(set) var masters: [MasterStatus] = []

    /// Each argument is a host, `master-N`, or the name or id of a chunk server.
    init(_ arguments: [String], in overview: CellOverview) throws(MartletError) {
        for argument in arguments {
            let host = Self.normalized(argument)
            var found = overview.servers.filter {
                Self.host(of: $0.address.network) == host || Self.host(of: $0.name) == host
            }
            // A chunk server may have the host's name and announce its numeric address.
            let aliases = found.flatMap {
                [Self.host(of: $0.address.network), Self.host(of: $0.name)]
            }
            let named = overview.status.masters.filter { master in
                argument == master.name
                    || Self.host(of: master.address.network).map {
                        $0 == host || aliases.contains($0)
                    } == true
            }
            if found.isEmpty, named.isEmpty { found = try overview.servers(named: [argument]) }
            servers += found.filter { !servers.contains($0) }
            masters += named.filter { !masters.contains($0) }
        }
    }

    /// Everything that is in maintenance now.
    init(current overview: CellOverview) {
        servers = overview.servers.filter { overview.maintenanceLeft(of: $0) != nil }
        masters = overview.status.masters.filter { overview.maintenanceLeft(of: $0) != nil }
    }

    var isEmpty: Bool { servers.isEmpty && masters.isEmpty }
    var names: String { (servers.map(\.name) + masters.map(\.name)).joined(separator: ", ") }

    /// Starts the maintenance of all targets atomically; 0 seconds ends it.
    func operation(seconds: UInt32) -> Operation {
        .together(
            servers.map { Operation.rest($0.id, seconds: seconds) }
                + masters.map { Operation.maintainMaster($0.id, seconds: seconds) },
            isForced: false)
    }

    /// Why the masters would lose their quorum without the targets; nil if they keep it.
    func quorumProblem(in overview: CellOverview) -> String? {
        let voters = overview.status.masters.filter(\.isVoter)
        let left = voters.count { voter in
            voter.isUp && !voter.hasRot && !voter.isStranger
                && overview.maintenanceLeft(of: voter) == nil
                && !masters.contains { $0.id == voter.id }
        }
        let needed = voters.count / 2 + 1
        guard !masters.isEmpty, left < needed else { return nil }
        return "without \(names), \(left) of \(voters.count) masters would be available, and a "
            + "quorum needs \(needed): see martlet master list and martlet maintenance status"
    }

    private static func host(of address: String) -> String? {
        address.lastIndex(of: ":").map { normalized(String(address[..<$0])) }
    }
    private static func normalized(_ host: String) -> String {
        host.lowercased().filter { $0 != "[" && $0 != "]" }
    }
}

extension MasterStatus {
    /// As `martlet maintenance` accepts it.
    var name: String { "master-\(id)" }
}
