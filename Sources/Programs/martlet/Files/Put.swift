// `martlet put`: local files into the cell.

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit

struct Put: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "put", abstract: "Upload local files to the cell.",
        discussion: """
            A single source directory becomes REMOTE, or is merged with it. If REMOTE ends in a \
            slash or there are several sources, they are copied into REMOTE. \
            \(TransferFlags.rules) \
            `-` is standard input. Pipes and devices are read, and their content keeps the \
            permissions of the file that it replaces; with -r they are copied as special files.
            """)

    @Argument(help: "The local sources, followed by the target path in the cell.")
    var paths: [String]
    @OptionGroup var transfer: TransferFlags
    @OptionGroup var cell: CellOptions

    func validate() throws {
        if paths.count < 2 {
            throw ValidationError("put needs one or more LOCAL sources and a REMOTE target")
        }
    }

    mutating func run() throws {
        let target = try RemotePath(paths[paths.count - 1])
        let sources = try paths.dropLast().map {
            try LocalSource(named: $0.pathBytes, keepsLinks: transfer.recursive)
        }
        let display = TransferDisplay(transfer)
        let admin = try cell.admin("put", forFiles: true, usesJournal: transfer.recursive)
        try display.run(on: try CellOptions.open(admin, forTrees: transfer.recursive)) { cell in
            for path in paths.dropLast() where transfer.recursive {
                try cell.requireNoNesting(of: try cell.path(ofMounted: path), in: target)
            }
            var options = transfer.options
            options.umask = UInt16(LocalFile.creationMask)
            try noteLosses(admin, in: &options)
            try cell.upload(sources, to: target, options, display.progress)
        }
        try display.finish("put")
    }

    /// Keeps `--update` from skipping a target that lost data. Other uploads read what they skip.
    /// A client key cannot see the account.
    private func noteLosses(_ admin: Admin, in options: inout TransferOptions) throws {
        guard options.recursive, options.update, admin.fileSystem.ownKey == nil else { return }
        let losses = try LostFiles(admin, all: true, patience: .zero)
        options.lostFiles = Set(losses.files.map(\.inode))
        // While the account is incomplete, only reading a target shows that it is intact.
        options.update = losses.unchecked == 0
    }
}
