// `martlet quota [show]|set|remove|list`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import VolumeTools
import Wire

struct QuotaCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "quota", abstract: "Show or set the quotas of users and groups.",
        subcommands: [QuotaShow.self, QuotaSet.self, QuotaRemove.self, QuotaList.self],
        defaultSubcommand: QuotaShow.self)
}

struct QuotaShow: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show your own usage and limits.",
        discussion: """
            For each volume around the path, it lists your user, those of your groups that have a \
            limit, and the whole volume. Without a key, give a path on a mount.
            """)

    @Argument(help: "A path in the cell or on a mount. Default: . on a mount, and / elsewhere.")
    var path: String?
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path ?? (MountedPath(".") == nil ? "/" : "."))
        try cell.withSources("quota", of: [path]) { _, path, source in
            print(try OwnQuotaReport(at: path, source), asJSON: json)
        }
    }
}

/// The arguments that select one quota.
struct QuotaArguments: ParsableArguments {
    @Argument(help: "The volume.")
    var path: String
    @Option(help: "A user: a name on this host, or a number.")
    var user: String?
    @Option(help: "A group: a name on this host, or a number.")
    var group: String?
    @Flag(help: "The default for every user but root.")
    var eachUser = false
    @Flag(help: "The default for every group but root's.")
    var eachGroup = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    private func owner() throws(MartletError) -> FileOwner {
        var owners: [FileOwner] = []
        if let user { owners.append(try FileOwner(.user, user, of: "--user")) }
        if let group { owners.append(try FileOwner(.group, group, of: "--group")) }
        if eachUser { owners.append(.each(.user)) }
        if eachGroup { owners.append(.each(.group)) }
        guard owners.count == 1 else {
            throw MartletError(.usage, "give one of --user, --group, --each-user and --each-group")
        }
        return owners[0]
    }

    /// Replaces the quota, and prints the result.
    fileprivate func change(_ label: String, _ body: (OwnerQuota) throws -> OwnerQuota) throws {
        let (path, owner) = (try PathArgument(path), try owner())
        try cell.requireKey(for: path, "its quotas")
        try cell.withVolumes(label) { service in
            let volume = try path.volume(service).status
            let old = try service.usage(of: owner, in: volume).own
            let new = try body(old)
            if new != old {
                try service.perform(.limitOwner(volume.volume.id, owner, new), volume.path.name)
            } else if new == OwnerQuota() {
                Warnings.report("\(OwnerNames(of: [owner]).phrase(owner)) had no quota")
            }
            let now = try service.usage(of: owner, in: volume)
            try warn(of: owner.isDefault ? service.owners(in: volume, of: owner.kind) : [now])
            print(OwnerReport([now], in: volume.path), asJSON: json)
        }
    }

    private func warn(of owners: [OwnerUsage]) {
        let above = owners.filter { !$0.limit.covers($0.used) }.map(\.owner)
        guard !above.isEmpty else { return }
        let names = OwnerNames(of: Array(above.prefix(4)))
        Warnings.report(
            "already above the limit: \(abridged(above.map(names.phrase))). The files stay, but "
                + "nothing can be added")
    }
}

struct QuotaSet: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "set", abstract: "Limit a user or a group in a volume.",
        discussion: """
            An omitted limit stays as it is. `none` lifts a limit, and `default` returns it to \
            that of --each-user or --each-group. The quota includes nested volumes.
            """)

    @OptionGroup var arguments: QuotaArguments
    @Option(help: "The limit on the sum of file sizes, such as 500G, `none` or `default`.")
    var size: String?
    @Option(help: "The limit on files and directories, such as 50k or 1M, `none` or `default`.")
    var files: String?

    private func applied(to old: OwnerQuota) throws(MartletError) -> OwnerQuota {
        // Other systems read 0 as no limit.
        guard size != "0", files != "0" else {
            throw MartletError(
                .usage, "a limit of 0 is ambiguous: give none for no limit, or 1 for the least")
        }
        var new = old
        if let size { new.bytes = size == "default" ? nil : try Amounts.quota(size: size) }
        if let files { new.files = files == "default" ? nil : try Amounts.quota(files: files) }
        return new
    }

    mutating func run() throws {
        guard size != nil || files != nil else {
            throw MartletError(.usage, "give --size, --files or both")
        }
        _ = try applied(to: OwnerQuota())
        try arguments.change("quota set") { try applied(to: $0) }
    }
}

struct QuotaRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove the quota of a user or a group, or a default.",
        discussion: "The default of the volume then applies to that user or group.")

    @OptionGroup var arguments: QuotaArguments

    mutating func run() throws { try arguments.change("quota remove") { _ in OwnerQuota() } }
}

struct QuotaList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the users and groups that have a limit in a volume.",
        discussion: "`(each)` marks a limit that comes from --each-user or --each-group.")

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        try cell.requireKey(for: path, "its quotas")
        try cell.withVolumes("quota list", needs: .listing) { service in
            let volume = try path.volume(service).status
            print(try OwnerReport(quotasOf: volume, service), asJSON: json)
        }
    }
}
