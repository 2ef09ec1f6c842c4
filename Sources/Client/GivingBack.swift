// How directories that this client has for itself go back (K1): the content of their files first,
// then the journal, then the right.

import Base
import Caching
import Logging
import Namespace
import Platform
import Wire

extension FileSystem {
    /// Directories that are not used for so long go back, so that nobody has to wait for them.
    private static let idle = Interval.seconds(60)
    private static let turn = Interval.seconds(1)

    /// Waits until others want some, or they are not used any more, and gives them back.
    func giveBack() {
        delegations.waitForLeaving(atMost: Self.turn)
        delegations.dismiss(unusedFor: Self.idle)
        let leaving = delegations.leaving
        guard !leaving.isEmpty, let session = delegations.session else { return }
        let deadline = Deadline(Limits.commandDeadline)
        do throws(FileError) {
            let directories = leaving.map(\.directory)
            let gone = Set(directories)
            let files = data.flushList.nodes.filter { node in
                delegations.home(of: node.inode).map(gone.contains) ?? false
            }
            try data.settle(files, deadline)
            for inode in leaving.flatMap(\.files) { try registerOpen(inode, deadline) }
            _ = try metadata.change(
                .unlock(directories.map(FileLock.names)), session: session, deadline)
            delegations.didReturn(directories)
        } catch {
            DataPath.log.debug("directories are not given back yet: \(error)")
            _ = try? Deadline(Limits.requestTimeout).pause(Limits.retryFirst * 5)
        }
    }

    /// The masters know from now on that the file is open here (K13).
    func registerOpen(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        while delegations.isOpen(inode) {
            guard let node = table.node(inode), let session = delegations.session else {
                // Somebody is opening or closing it.
                try deadline.pause(.milliseconds(1))
                continue
            }
            let isWritable = node.state.withLock { $0.isWritable }
            _ = try metadata.open(inode, forWriting: isWritable, session: session, deadline)
            node.state.withLock { $0.opens += 1 }
            delegations.handOver(inode)
        }
    }
}
