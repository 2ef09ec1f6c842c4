// What a code survives in a cell.

package import Base
package import MartletKit
import Wire

package struct CodeChoice {
    private let code: ErasureCode
    private let hostCount: Int
    /// The cell has had no code yet.
    private let isFirst: Bool
    private let noun: String
    /// The most shards on one host.
    private let most: Int
    /// Nil unless the hosts stand in several racks.
    private let survivesRack: Bool?

    /// Refuses a code that does not fit, and names the widest codes that do.
    init(_ groups: GroupClass, in cell: StorageReport) throws(MartletError) {
        let (code, hosts) = (groups.code, cell.diskCounts(on: groups.medium))
        let disk = groups.medium.map { "\($0) disk" } ?? "disk"
        (self.code, hostCount, noun) = (code, cell.hosts.count, cell.hostNoun)
        isFirst = !cell.isEnabled
        guard let most = code.mostShards(onOneOf: hosts) else {
            let widest = ErasureCode.parityShards.compactMap { parity in
                ErasureCode.all.last { $0.parity == parity && $0.mostShards(onOneOf: hosts) != nil }
            }
            throw MartletError(
                .refusedAsUnsafe,
                "the code \(code) needs \(code.width) \(disk)s, at most \(code.parity) on each "
                    + "\(noun), but the cell has \(counted(hosts.reduce(0, +), disk)) on "
                    + "\(counted(hosts.count, noun)). "
                    + (widest.isEmpty
                        ? "No code fits; 2+1 needs three \(noun)s"
                        : "These codes fit, also with fewer data shards: "
                            + widest.map(\.description).joined(separator: ", ")))
        }
        let racks = cell.supplement.racks
        let all = cell.hosts.map { $0.count { groups.medium ?? $0 == $0 } }
        let racked = code.mostShards(onOneOf: all, inRacks: racks)
        (self.most, survivesRack) = (
            racked ?? most, Set(racks).subtracting([0]).count > 1 ? racked != nil : nil
        )
    }

    package func check(key: ClientKey?) throws(MartletError) {
        guard isFirst, let key, key.role != .admin else { return }
        throw MartletError(
            .denied,
            "the first code of a cell needs the cell's key or an administrator's: with such a key, "
                + "run martlet volume set --code \(code) on any volume")
    }

    private var lostHosts: Int { code.parity / most }

    package var survival: String {
        let rest = code.parity % most
        let first =
            counted(lostHosts, noun) + (rest == 0 ? "" : " and \(counted(rest, "disk"))")
        let cost = Amounts.decimal(Double(code.width) / Double(code.data), places: 2)
        return "\(code) stores \(cost) bytes for each byte, and in this cell survives the loss of "
            + first + (most == 1 ? "" : ", or of \(counted(code.parity, "disk"))")
            + (survivesRack == true ? ", or of a rack" : "")
    }

    /// Nil unless replicas at this goal survive more.
    package func warning(against goal: Redundancy) -> String? {
        let tolerated = min(goal.toleratedLosses, hostCount - 1)
        let losses =
            (lostHosts < tolerated ? [counted(tolerated, noun)] : [])
            + (survivesRack == false && tolerated > 0 ? ["a rack"] : [])
        guard !losses.isEmpty else { return nil }
        return survival + ", but the goal \(goal) survives the loss of "
            + losses.joined(separator: ", or of ")
    }
}
