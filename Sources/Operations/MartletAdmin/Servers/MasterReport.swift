// The masters of a cell: which one leads, which ones vote, and how far each one lags.

package import Base
import MartletKit
package import Wire

package struct MasterReport: PlainReport {
    private let status: CellStatus
    private let encryption: EncryptionStatus

    package init(_ status: CellStatus, _ encryption: EncryptionStatus?) {
        (self.status, self.encryption) = (status, encryption ?? EncryptionStatus())
    }

    private var leader: MasterStatus? { status.masters.first(where: \.isLeader) }
    private var ballot: String {
        "\(status.configuration).\(status.round).\(leader.map { "\($0.id)" } ?? "-")"
    }

    package var text: String {
        var rows = [
            ["MASTER", "ADDRESS", "STATE", "VOTE", "DURABLE", "APPLIED", "LAG", "SNAPSHOT"]
                + ["ENCRYPTED"]
        ]
        for master in status.masters {
            rows.append([
                "\(master.id)", master.address.network, master.state,
                master.isVoter && !master.isStranger ? "yes" : "no", "\(master.durable)",
                "\(master.chosen)", "\(master.lag(behind: status.chosen))",
                "\(master.checkpoint)",
                encryption.text(of: .master, UInt64(master.id.rawValue), isUp: master.isUp),
            ])
        }
        return """
            configuration \(status.configuration), ballot \(ballot), chosen \(status.chosen), \
            applied \(status.applied)

            \(table(rows))
            """
    }

    package var json: JSON {
        JSON([
            "schema": 1, "configuration": status.configuration,
            "leader": leader.map { $0.id.rawValue }, "ballot": ballot,
            "chosen": status.chosen.rawValue, "applied": status.applied.rawValue,
            "masters": status.masters.map {
                $0.json(chosen: status.chosen)
                    + encryption.json(of: .master, UInt64($0.id.rawValue), isUp: $0.isUp)
            },
        ])
    }
}

extension MasterStatus {
    /// The value of the STATE column.
    var state: String {
        if isLeader { return "leader" }
        if !isUp { return "down" }
        if hasRot { return "damaged" }
        if isStranger { return "other disk" }
        return isVoter ? "up" : "joins"
    }
    /// The number of chosen log entries that the master has not applied.
    func lag(behind chosen: Slot) -> UInt64 {
        chosen > self.chosen ? chosen.rawValue - self.chosen.rawValue : 0
    }
    func json(chosen: Slot) -> JSON {
        JSON([
            "id": id.rawValue, "address": address.network, "state": state, "leader": isLeader,
            "voter": isVoter, "up": isUp, "rot": hasRot, "other_disk": isStranger,
            "durable": durable.rawValue, "applied": self.chosen.rawValue,
            "lag": lag(behind: chosen), "snapshot": checkpoint.rawValue,
            "first_kept": firstKept.rawValue,
        ])
    }
}
