// The rights that an open file keeps when its permissions or its path change (S19). Only the leader
// knows which files are open, so it *vouches* for such a change in the log.

import Base
import FileTree
import MasterState

extension FileWriters {
    /// A file's delegation stands for synced writes that the log lacks (K5), so it counts for every
    /// key. A program that runs with other privileges must not change under its new mode.
    private func keepsOpen(
        _ file: InodeID, with key: ClientKey, by session: SessionID, _ tree: FileTree
    ) -> Bool {
        let delegation = tree.delegation(over: file)
        let isHolder = delegation?.holder == session && delegation?.inode == file
        return (isHolder || key.account != nil && contains(session, in: file))
            && tree.isPlainFile(file)
    }

    /// Like `FileTree.rights`, for a session that may have the inode open for writing.
    func rights(on inode: InodeID, with key: ClientKey, by session: SessionID, _ tree: FileTree)
        -> Rights?
    {
        let rights = tree.rights(on: inode, with: key, by: session)
        guard rights?.contains(.write) != true, keepsOpen(inode, with: key, by: session, tree),
            let file = try? tree.attributes(of: inode)
        else { return rights }
        return tree.rights(of: key, on: file).union(.write)
    }

    /// Replaces each file to which the session lacks the `wanted` access with inode 0.
    func masking(
        _ files: [FileEnd], without wanted: Rights, with key: ClientKey, by session: SessionID,
        _ tree: FileTree
    ) -> [FileEnd] {
        files.masking { rights(on: $0, with: key, by: session, tree)?.contains(wanted) == true }
    }

    /// The change for which the leader vouches; nil if the log must check it.
    func vouched(_ change: Change, with key: ClientKey, by session: SessionID, _ tree: FileTree)
        -> Change?
    {
        guard change.needsOnlyOpenFiles,
            tree.touched(by: change).contains(where: { keepsOpen($0, with: key, by: session, tree) }
            )
        else { return nil }
        guard case .extend(let files, let numbers) = change else { return change }
        return .extend(
            masking(files, without: .write, with: key, by: session, tree), numbers: numbers)
    }
}
