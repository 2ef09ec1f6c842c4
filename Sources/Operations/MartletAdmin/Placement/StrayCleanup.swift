// Deletes stray replicas ahead of their retention time (C14).

import Base
package import MartletKit
import Wire

package struct StrayCleanup {
    private let admin: Admin
    /// The number of stray replicas at the start.
    package let total: Int

    package init(starting admin: Admin) throws(MartletError) {
        self.admin = admin
        total = Self.copies(try admin.overview(with: [.irregular])).count
        try admin.perform(.emptyTrash, "trash empty")
    }

    package func progress() throws(MartletError) -> TaskProgress {
        let left = Self.copies(try admin.overview(with: [.irregular]))
        return TaskProgress(
            done: total - min(total, left.count), mark: left.reduce(0) { $0 + $1.stored },
            total: total, unit: "replicas",
            blocker: left.isEmpty
                ? nil : "their sets to be fully replicated and intact (see martlet health)",
            left: nil)
    }

    /// The non-empty stray replicas on running servers. Others are deleted when their server
    /// returns.
    private static func copies(_ overview: CellOverview) -> [CopyStatus] {
        overview.sets.flatMap { set in
            set.copies.filter { copy in
                !set.configuration.members.contains(copy.disk) && copy.disk != set.task?.to
                    && copy.stored > 0 && overview.server(of: copy.disk)?.isUp == true
            }
        }
    }
}
