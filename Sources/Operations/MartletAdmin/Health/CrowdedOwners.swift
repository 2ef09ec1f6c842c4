// The users and groups that are near a limit of their quota.

import Base
import Client
import MartletKit
package import Wire

package struct CrowdedOwners: Sendable {
    private var listed: [VolumeOwners] = []
    /// Includes the owners that are not listed.
    private(set) var count = 0
    private var names = OwnerNames()

    init() {}
    package init(_ listed: [VolumeOwners], count: Int) {
        (self.listed, self.count) = (listed, count)
        names = OwnerNames(of: listed.flatMap(\.owners).map(\.owner))
    }
    init(_ admin: Admin) throws(MartletError) {
        guard try admin.isUpgraded(), case .crowded(let listed, let count) = try admin.ask(.crowded)
        else {
            self.init()
            return
        }
        self.init(listed, count: Int(count))
    }

    /// One instance for all owners, the fullest first.
    var faults: [HealthFault] {
        let owners = listed.flatMap { volume in
            volume.owners.map { usage in
                (
                    name: "\(names.phrase(usage.owner)) in \(volume.path?.name ?? "a volume")",
                    percent: usage.used.percent(of: usage.limit)
                )
            }
        }
        guard !owners.isEmpty else { return [] }
        let named = owners.prefix(4).map { "\($0.name) uses \($0.percent) % of its quota" }
        let rest = count > named.count ? ["\(count - named.count) more are near a limit"] : []
        return [
            HealthFault(subjects: owners.map(\.name), text: (named + rest).joined(separator: "; "))
        ]
    }
}
