// Calls on many objects that share their round trips. Each object has its own result.

package import Base
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

extension FileSystem {
    /// The largest file that `prefetchTogether` fetches.
    private static let prefetchedSize: UInt64 = 1 << 20

    /// Sends queries to the leader. Errors: notSupported (the client has a journal, whose entries
    /// the answers would lack), interrupted, timedOut.
    package func askTogether<Reply>(_ queries: [Query<Reply>], _ cancellation: Cancellation? = nil)
        throws(FileError) -> [Result<Reply, FileError>]
    {
        guard !metadata.hasJournal else { throw .notSupported }
        return try masters.askTogether(queries) { deadline(cancellation) }
    }

    /// Makes changes durable, in any order. This client must have none of their files open, and no
    /// unflushed writes to them. Errors as `askTogether`.
    package func applyTogether(_ changes: [Change]) throws(FileError)
        -> [Result<Outcome, FileError>]
    {
        guard !metadata.hasJournal else { throw .notSupported }
        let outcomes = try metadata.changeTogether(changes) { deadline(nil) }
        // The recovery of an announced overwrite would replace an mtime that was set (K50).
        try recalls.withdrawOverwrites(.all, deadline(nil))
        return outcomes
    }

    /// Whether a file can be opened and located without a request to the leader.
    package func isCached(file inode: InodeID) -> Bool {
        guard let session = masters.liveSession, let file = namespace.cachedFile(inode, in: session)
        else { return false }
        return !file.layout.isLayered || file.presumedChain != nil
    }

    /// Opens files for reading or for writing, without truncating them.
    package func openTogether(
        _ inodes: [InodeID], forWriting: Bool = false, _ cancellation: Cancellation? = nil
    ) -> [Result<OpenFile, FileError>] {
        let options = OpenOptions(read: !forWriting, write: forWriting)
        // A file whose shared attempt has failed is opened alone, which reports the error.
        let attempts = try? attemptOpens(inodes, options, cancellation)
        let files = Array(zip(inodes, attempts ?? inodes.map { _ in nil }))
        return inParallel(files, threads: files.count { $0.1 == nil } / 4) { [self] inode, file in
            Result { () throws(FileError) in
                try finishOpen(of: inode, file, options, cancellation).0
            }
        }
    }

    private func attemptOpens(
        _ inodes: [InodeID], _ options: OpenOptions, _ cancellation: Cancellation?
    ) throws(FileError) -> [OpenFile?] {
        guard !metadata.hasJournal else { throw .notSupported }
        let (session, epoch) = (try masters.session(deadline(cancellation)), grants.epoch)
        let queries = inodes.map { Query.open($0, forWriting: options.write) }
        return try metadata.opens.during { () throws(FileError) in
            try table.watching { (mark) throws(FileError) in
                try masters.askTogether(queries, in: session) { deadline(cancellation) }.map {
                    result in
                    guard case .success(let reply) = result else { return nil }
                    let version = FileVersion(reply.attributes, reply.layout, session, epoch: epoch)
                    return adopt(version, options, since: mark)
                }
            }
        }
    }

    /// Makes the handle of a file that the leader has opened. Closes the file instead if this
    /// client has learned of a newer state since `mark`, or a session has ended.
    func adopt(_ version: FileVersion, _ options: OpenOptions, since mark: OpenTable.Mark)
        -> OpenFile?
    {
        let (file, session) = (version.attributes, version.session)
        return table.keeping(file.inode) { () -> OpenFile? in
            guard !table.isOutdated(file, since: mark), !session.isDead,
                table.node(file.inode)?.session.isDead != true
            else {
                metadata.close(file.inode, in: session)
                return nil
            }
            return makeHandle(version, .leader(lacksCapability: false), options).0
        }
    }

    /// Checks a handle from `adopt`, or opens the file if there is none.
    func finishOpen(
        of inode: InodeID, _ file: OpenFile?, _ options: OpenOptions, _ cancellation: Cancellation?
    ) throws(FileError) -> (OpenFile, Attributes) {
        guard let file else { return try open(inode, options: options, cancellation) }
        do throws(FileError) {
            let shown = attributes(of: file)
            try admit(file, shown, cancellation)
            return (file, shown)
        } catch {
            release(file)
            throw error
        }
    }

    /// Starts to fetch the small ones of these files, for reads that follow soon.
    package func prefetchTogether(_ files: [OpenFile], _ cancellation: Cancellation? = nil) {
        let nodes = files.map(\.node)
        data.files.resolveTogether(nodes, deadline(cancellation))
        data.reader.fetchTogether(nodes.filter { $0.size <= Self.prefetchedSize })
    }
}
