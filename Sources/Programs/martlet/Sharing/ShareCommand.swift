// `martlet share smb|nfs|ctdb`.

import ArgumentParser
import Base
import MartletKit

struct ShareCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "share", abstract: "Print the configuration of Samba or an NFS server.",
        discussion: """
            Run it on the host of the server. It checks the mount, its key and the kernel, and \
            exits with 9 if the share would be unsafe. It changes no file.
            """,
        subcommands: [ShareSMB.self, ShareNFS.self, ShareCTDB.self])
}

struct ShareSMB: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "smb", abstract: "Print the configuration of Samba.",
        discussion: "Include the output at the end of smb.conf, or use it as that file.")

    @Argument(help: "Directories on a mount. Each becomes a share.")
    var paths: [String] = []
    @Option(help: "The name of the share. Default: that of the directory.")
    var name: String?
    @Option(help: ArgumentHelp("Share DIR/USER with each user, as a home.", valueName: "dir"))
    var homes: String?
    @Flag(help: "For several gateways with CTDB.")
    var cluster = false
    @Flag(help: "Only check the mounts. Samba does this for each connection.")
    var check = false

    func validate() throws {
        if paths.isEmpty, homes == nil { throw ValidationError("give a directory, or --homes") }
    }

    mutating func run() throws {
        if check {
            for path in paths + [homes].compactMap(\.self) {
                try SambaConfiguration.check(SharedDirectory(path), isClustered: cluster)
            }
            return
        }
        let shares = try NamedShare.all(
            at: paths, name: name, forbidden: SambaConfiguration.forbiddenInNames)
        let homes = try homes.map { try SharedDirectory($0) }
        let configuration = try SambaConfiguration(shares, homes: homes, isClustered: cluster)
        print(configuration.text)
        if let other = configuration.otherGroups.first {
            Warnings.report(
                "new files in \(other.shellQuoted) will not get its group, because Samba has one "
                    + "group for each share; share each such directory by itself")
        }
    }
}

struct ShareNFS: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "nfs", abstract: "Print the configuration of an NFS 4 server.",
        discussion: "The output is a whole ganesha.conf, or with --kernel a file for exports.d.")

    @Argument(help: "Directories on a mount. Each becomes an export.")
    var paths: [String]
    @Option(help: "The name that clients mount, as /NAME. Default: that of the directory.")
    var name: String?
    @Option(
        help: ArgumentHelp(
            "The hosts and networks that may mount, separated by commas. Default: this host.",
            valueName: "list"))
    var clients: [String] = []
    @Flag(help: "For the kernel's server instead of NFS-Ganesha.")
    var kernel = false

    func validate() throws {
        if kernel, name != nil {
            throw ValidationError("the kernel's server exports a directory by its path, not --name")
        }
    }

    mutating func run() throws {
        let given = clients.flatMap { $0.split(separator: ",", omittingEmptySubsequences: false) }
        var shares: [NamedShare] = []
        if kernel {
            shares = try paths.map { NamedShare(name: $0, directory: try SharedDirectory($0)) }
        } else {
            shares = try NamedShare.all(at: paths, name: name, forbidden: "/")
        }
        let exports = try NFSConfiguration(
            shares, clients: given.isEmpty ? ["127.0.0.1", "::1"] : given.map(String.init))
        print(try kernel ? exports.forKernel() : exports.forGanesha())
        if given.isEmpty {
            Warnings.report("only this host may mount; name the others with --clients")
        }
    }
}

struct ShareCTDB: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "ctdb", abstract: "Print ctdb.conf, for several Samba gateways.")

    @Argument(help: "A directory for the cluster lock. All gateways must name the same one.")
    var path: String

    mutating func run() throws {
        print(try SambaConfiguration.cluster(lockIn: SharedDirectory(path)))
    }
}
