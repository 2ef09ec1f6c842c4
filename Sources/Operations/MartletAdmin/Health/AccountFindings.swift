// The part of `fsck` that recounts the totals of directories and the usage of owners.

import Base
import MartletKit
import Wire

struct AccountFindings {
    /// The directories and owners whose figures are wrong; nil in a cell that is not upgraded.
    private var faults: UInt64?

    var isClean: Bool { faults ?? 0 == 0 }

    init(_ admin: Admin) throws(MartletError) {
        guard try admin.isUpgraded() else { return }
        while faults == nil {
            guard case .audit(let found) = try admin.ask(.audit) else {
                throw MartletError(file: .io, "fsck")
            }
            faults = found
        }
    }

    var lines: [String] {
        guard !isClean else { return [] }
        return [
            "totals  du, usage and quotas use wrong figures; no file is affected. Restart the "
                + "masters one at a time, which recounts them\n"
        ]
    }

    /// The addition to the last line of the report.
    var summary: String {
        isClean ? "" : "; \(faults ?? 0) totals of directories or owners are wrong"
    }

    var json: JSON { faults.json }
}
