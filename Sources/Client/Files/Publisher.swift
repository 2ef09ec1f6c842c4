// Atomic changes of whole files and their names: publications, conditional removals and clones
// (K37, K38, V34).

package import Base
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import FileTree
import Platform

extension FileSystem {
    /// Errors: notSupported, if the client has a journal. Its entries would be missing from the
    /// leader's answers and from its conditions.
    package var publisher: Publisher {
        get throws(FileError) {
            guard !metadata.hasJournal else { throw .notSupported }
            return Publisher(client: self)
        }
    }
}

package struct Publisher: Sendable {
    let client: FileSystem
    var metadata: MetadataClient { client.metadata }
    var data: DataPath { client.data }

    /// Makes a file's writes durable, and then commits its size, mtime, extended attribute and name
    /// in one change. The caller must not write to the file meanwhile. Without a file, the change
    /// creates only the directories, and the result is the innermost one. Without directories too,
    /// it sets the attribute of the directory that has the name. With `lockedBy`, it takes effect
    /// only while that handle has its locks.
    ///
    /// A refused publication can be repeated. Errors: exists or stale (the condition), isDirectory,
    /// notFound (the parent or the staged name), crossDevice, quota, notPermitted, and any loss of
    /// writes. After io, interrupted or timedOut, the outcome is unknown.
    package func publish(
        _ file: OpenFile?, _ publication: Publication, lockedBy: OpenFile? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        let deadline = client.deadline(cancellation)
        let locking = try lockedBy.map { (handle) throws(FileError) in
            guard let session = client.locks.session(of: handle.id), !session.isDead else {
                throw .io
            }
            return session
        }
        guard let file else {
            let change = Change.publish(Publishing(publication, file: nil))
            guard case .entry(let directory) = try submit(change, in: locking, deadline) else {
                throw .io
            }
            return directory
        }
        guard file.options.write else { throw .badHandle }
        let node = file.node
        while true {
            try data.flusher.store(node, for: publication, deadline)
            let published = try data.flusher.commit(node, deadline) {
                (end, numbers) throws(FileError) in
                let request = Publishing(publication, file: end, numbers: numbers)
                try client.reportFailures(file)
                try node.requireCompleteIfNameless()
                return try submit(.publish(request), in: locking ?? node.session, deadline)
            }
            if let published { return published }
            // The file was truncated or thawed, so some data must be written again.
            try data.flusher.settle(node, deadline)
        }
    }

    /// Removes a file or an empty directory if the condition holds. Errors: stale (the condition),
    /// notFound, notEmpty, inUse (a volume, or with `sparesKeys` a client key's directory).
    package func remove(
        _ parent: InodeID, _ name: [UInt8], if condition: NameCondition, by remover: Remover? = nil,
        keepsDeleted: Bool = true, sparesKeys: Bool = false, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        let deadline = client.deadline(cancellation)
        var removal = Removal(
            NamePlace(parent: parent, name: name), if: condition, by: remover,
            keepsDeleted: keepsDeleted)
        removal.sparesKeys = sparesKeys
        guard case .done = try submit(.remove(removal), in: nil, deadline) else { throw .io }
    }

    /// Gives an empty nameless file the content that `source` had when it was opened, without
    /// copying data. Errors: notSupported (the caller must copy), stale (the source has changed),
    /// quota, invalid (the target has content or a name).
    package func clone(
        _ source: OpenFile, into target: OpenFile, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        guard source.options.read, target.options.write else { throw .badHandle }
        let change = Change.volume(.cloneContent(source.version, into: target.inode))
        try target.node.clone(source.node) { () throws(FileError) in
            do throws(FileError) {
                return try submit(change, in: target.node.session, client.deadline(cancellation))
            } catch {
                throw error == .notFound ? .stale : error
            }
        }
    }

    /// Throws stale only if a condition does not hold, and notFound for an inode that is gone.
    private func submit(_ change: Change, in session: ClientSession?, _ deadline: Deadline)
        throws(FileError) -> Outcome
    {
        if let fault = change.fault { throw fault }
        let outcome: Outcome
        do throws(FileError) {
            outcome = try metadata.change(change, in: session, deadline)
        } catch {
            throw error == .stale ? .notFound : error
        }
        guard outcome != .unmet else { throw .stale }
        return outcome
    }
}
