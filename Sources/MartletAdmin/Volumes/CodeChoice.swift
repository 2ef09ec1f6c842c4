// Reads the options of a code, and tells what that code survives in a cell.

package import Base
package import MartletKit
package import Wire

extension CodingOptions {
    /// Changes the options that are given. `names` are theirs in error messages.
    package mutating func apply(
        code: String?, coldAfter: String?, names: (code: String, coldAfter: String)
    ) throws(MartletError) {
        switch code {
        case nil: break
        case "inherit": self.code = .none
        case "none": self.code = .some(nil)
        case let text?:
            guard let parsed = ErasureCode(text) else {
                throw MartletError(
                    .usage,
                    "\(names.code) '\(text)': expected DATA+PARITY such as 4+2, with 2 to 12 data "
                        + "shards and 1 to 4 parity shards; or none, or inherit")
            }
            self.code = parsed
        }
        guard let coldAfter else { return }
        coldAfterSeconds =
            coldAfter == "inherit" ? nil : try Amounts.seconds(coldAfter, of: names.coldAfter)
        guard isValid else {
            throw MartletError(
                .usage,
                "\(names.coldAfter) '\(coldAfter)': expected at least "
                    + "\(Self.leastColdAfterSeconds)s, or inherit")
        }
    }
}

package struct CodeChoice {
    private let code: ErasureCode
    private let hosts: [Int]
    private let noun: String
    /// The most shards on one host.
    private let most: Int

    /// Refuses a code that does not fit, and names the widest codes that do.
    package init(_ code: ErasureCode, in cell: CodingReport) throws(MartletError) {
        let hosts = cell.hosts.map(Int.init)
        (self.code, self.hosts, noun) = (code, hosts, cell.countsServers ? "chunk server" : "host")
        guard let most = code.mostShards(onOneOf: hosts) else {
            let widest = ErasureCode.parityShards.compactMap { parity in
                ErasureCode.all.last { $0.parity == parity && $0.mostShards(onOneOf: hosts) != nil }
            }
            throw MartletError(
                .refusedAsUnsafe,
                "the code \(code) needs \(code.width) disks, at most \(code.parity) on each "
                    + "\(noun), but the cell has \(Self.counted(hosts.reduce(0, +), "disk")) on "
                    + "\(Self.counted(hosts.count, noun)). "
                    + (widest.isEmpty
                        ? "No code fits; 2+1 needs three \(noun)s"
                        : "These codes fit, also with fewer data shards: "
                            + widest.map(\.description).joined(separator: ", ")))
        }
        self.most = most
    }

    private var lostHosts: Int { code.parity / most }

    package var survival: String {
        let rest = code.parity % most
        let first =
            Self.counted(lostHosts, noun) + (rest == 0 ? "" : " and \(Self.counted(rest, "disk"))")
        let cost = Amounts.decimal(Double(code.width) / Double(code.data), places: 2)
        return "\(code) stores \(cost) bytes for each byte, and in this cell survives the loss of "
            + first + (most == 1 ? "" : ", or of \(Self.counted(code.parity, "disk"))")
    }

    /// Nil unless replicas at this goal survive more.
    package func warning(against goal: Redundancy) -> String? {
        let tolerated = min(goal.toleratedLosses, hosts.count - 1)
        guard lostHosts < tolerated else { return nil }
        return survival
            + ", but the goal \(goal) survives the loss of \(Self.counted(tolerated, noun))"
    }

    private static func counted(_ count: Int, _ noun: String) -> String {
        "\(count) \(noun)" + (count == 1 ? "" : "s")
    }
}
