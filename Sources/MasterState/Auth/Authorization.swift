// Authorization of the changes of a restricted client, which has a key of its own (S12). A change
// is checked when it is applied and a query when the leader answers it, so each check sees the
// state that the request acts on.

package import Base
package import FileTree

extension FileTree {
    /// Each of several files has an answer of its own: those without these rights become none.
    package func hiding(
        _ files: [FileEnd], without wanted: Rights, with key: ClientKey, by session: SessionID
    ) -> [FileEnd] {
        files.map { file in
            var file = file
            if rights(on: file.inode, with: key, by: session)?.contains(wanted) != true {
                file.inode = InodeID(rawValue: 0)
            }
            return file
        }
    }

    /// What is executed of a change: as it is, unless it is a guest's. Errors: stale (as of an
    /// inode that is not there), accessDenied, notPermitted, readOnly.
    func permitted(_ change: Change, with key: ClientKey, by session: SessionID) throws(FileError)
        -> Change
    {
        let writes = !key.isReadOnly && !key.isToken
        var touched = touched(by: change)
        switch change {
        case .openSession, .renewSession, .closeSession, .releaseOrphans, .unlock: return change
        case .operate: throw .notPermitted
        case .reserve(let count): return .reserve(writes ? count : 0)
        case .access(let accesses):
            let own = accesses.filter { writes && reaches($0.inode, with: key, by: session) }
            // Reading is no error because its time is not kept.
            return own.isEmpty ? .unlock([]) : .access(own)
        case .lock(let wish, _) where wish.flavour == .posix || wish.flavour == .flock: break
        case _ where !writes: throw .readOnly
        case .extend(let files, let numbers):
            return .extend(hiding(files, without: .write, with: key, by: session), numbers: numbers)
        case .lock(let wish, _): touched = [wish.inode]
        // The entries of a journal come here one by one.
        case .journal, .create, .link, .unlink, .removeDirectory, .rename, .setAttributes,
            .truncate, .allocate, .setExtendedAttribute, .removeExtendedAttribute:
            break
        }
        guard touched.allSatisfy({ reaches($0, with: key, by: session) }) else { throw .stale }
        return key.squashesRoot ? try withoutRoot(change) : change
    }

}
