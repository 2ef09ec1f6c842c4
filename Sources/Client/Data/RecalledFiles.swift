// The work on open files that the return of a right needs.

package import Base
package import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

package struct RecalledFiles: OpenFiles {
    private static let idleTimeout = Interval.milliseconds(20)

    private let data: DataPath
    private var table: OpenTable { data.table }
    private var flusher: Flusher { data.flusher }

    package init(_ data: DataPath) { self.data = data }

    package var inodes: [InodeID] { table.nodes.map(\.inode) }
    package var written: [InodeID] { Set(flusher.unsettledFiles.map(\.inode)).sorted() }
    package func isOpen(_ inode: InodeID) -> Bool { table.isOpen(inode) }

    package func use(of inode: InodeID) -> FileUse? {
        table.node(inode)?.inspect {
            FileUse(
                inode: inode, volume: $0.label.volume, hasWriter: $0.handles.writers > 0,
                isBusy: !$0.buffer.isClean || $0.writes.isWriting,
                precedesJournal: $0.writes.precedence != nil, oldestWrite: $0.buffer.oldestWrite,
                isRegistered: $0.handles.opens > 0, owners: $0.attributes.owners,
                growth: $0.size - $0.attributes.size,
                kept: $0.isRemoved && !$0.isNameless && $0.handles.users > 0
                    ? $0.attributes.usage : .zero)
        }
    }

    package func settle(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        if let node = table.node(inode) { try flusher.settle(node, deadline) }
    }
    package func settle(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError) {
        try flusher.settle(inodes.compactMap(table.node), deadline)
    }
    package func flush(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError) {
        try flusher.flush(inodes.compactMap(table.node), deadline)
    }
    package func commitAcknowledged(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError) {
        try flusher.commitAcknowledged(inodes.compactMap(table.node), deadline)
    }

    package func writeMappedPages(of inodes: [InodeID]) {
        let mapped = inodes.compactMap(table.node).filter { node in
            node.inspect { $0.handles.mappers > 0 && $0.size > 0 }
        }
        // The kernel writes dirty pages before it drops them.
        for node in mapped { node.outdateKernel() }
        data.invalidations.finish(mapped)
    }

    package func dropClosed(_ inodes: [InodeID], isUrgent: Bool) {
        for node in inodes.compactMap(table.node) { table.release(node, isUrgent: isUrgent) }
    }

    package func register(_ inode: InodeID, by open: (Bool) throws(FileError) -> Void)
        throws(FileError)
        -> Bool
    {
        guard let node = table.node(inode) else { return false }
        try open(node.inspect { $0.isWritable })
        node.note { $0.handles.countOpen() }
        return true
    }

    package func whileIdle(
        _ inodes: [InodeID], in session: ClientSession, _ deadline: Deadline,
        adopt: ([InodeID]) throws(FileError) -> Bool
    ) throws(FileError) -> Bool {
        let nodes = inodes.compactMap(table.node).filter(table.use)
        var (writing, extending) = ([OpenInode](), [OpenInode]())
        defer {
            for node in extending { node.endExtend() }
            for node in writing { node.endWrite() }
            for node in nodes { table.close(node) }
        }
        // A call that has the file may be waiting for the end of the acquisition.
        let brief = deadline.within(Self.idleTimeout)
        for node in nodes {
            try node.beginWrite(brief)
            writing.append(node)
        }
        try flusher.settle(nodes, deadline)
        for node in nodes {
            try node.beginExtend(deadline)
            extending.append(node)
        }
        // Under the delegation, nothing reveals what other clients have written before it.
        try data.files.refresh(nodes, deadline)
        let areIdle = nodes.allSatisfy { node in
            node.inspect { $0.session === session && $0.handles.opens > 0 && $0.buffer.isClean }
        }
        guard areIdle, try adopt(nodes.map(\.inode)) else { return false }
        for node in nodes {
            node.note { state in
                state.handles.isAdopted = true
                state.writes.forgetTailCheck()
            }
        }
        return true
    }

    package func adopt(_ attributes: Attributes, _ layout: Layout) {
        table.node(attributes.inode)?.change { $0.adopt(attributes, layout, chunks: 0) }
    }

    package func noteLostWriter() { data.invalidations.noteLostWriter() }

    package func reportLoss(of inodes: [InodeID], in directories: [InodeID], _ description: String)
    {
        data.losses.salvage.loseJournal(of: Set(inodes.filter { use(of: $0)?.hasWriter != true }))
        data.losses.recordNames(in: directories)
        for inode in inodes { data.losses.record(inode, .io, description, scope: .anyChange) }
        table.noteLoss(of: inodes)
        data.losses.noteAny()
    }
}
