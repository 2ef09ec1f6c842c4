// `martlet usage`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

extension OwnerReport.Order: ExpressibleByArgument {}

struct UsageCommand: ParsableCommand {
    enum Grouping: String, CaseIterable, ExpressibleByArgument { case user, group }

    static let configuration = CommandConfiguration(
        commandName: "usage", abstract: "List the usage of each user or group in a volume.",
        discussion: """
            The figures cover the whole volume at or around the path, including nested volumes. \
            For a path outside volumes, they cover the whole cell. Snapshots and deleted files do \
            not count.
            """)

    @Argument(help: "A path in the cell or on a mount.")
    var path = "/"
    @Option(help: "The kind of owners.")
    var by = Grouping.user
    @Option(help: "The order. `percent` is the share of a limit.")
    var sort = OwnerReport.Order.size
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        try cell.requireKey(for: path, "the usage of other users")
        try cell.withVolumes("usage", needs: .listing) { service in
            let report = try OwnerReport(
                usageAt: path.resolve(service), by: by == .user ? .user : .group, sortedBy: sort,
                service)
            print(report, asJSON: json)
        }
    }
}

extension CellOptions {
    /// Tells a user of a mount what works without a key.
    func requireKey(for path: PathArgument, _ subject: String) throws(MartletError) {
        guard try mount(for: path) != nil else { return }
        throw MartletError(
            .denied,
            "only a key that manages the volume gives access to \(subject) (--cell, --key); "
                + "`martlet quota` shows your own usage and limits")
    }
}
