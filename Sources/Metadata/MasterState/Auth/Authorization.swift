// Authorization of the changes of a restricted client, which has a key of its own (S12). A change
// is checked when it is applied and a query when the leader answers it, so each check sees the
// state that the request acts on.

package import Base
import FileTree

extension MasterState {
    /// Whether a key may learn the secret of another. A gateway gets no more rights than its own.
    package func mayObtain(_ id: UInt64, with holder: ClientKey) -> Bool {
        guard let key = keys.key(id) else { return false }
        return switch holder.role {
        case .admin: key.isIssuable
        case .gateway:
            key.role == .files && key.owner != nil
                && tree.reaches(key.root, with: holder, by: .none)
        case .files, .volumes, .monitor, .backup: false
        }
    }
}

extension [FileEnd] {
    /// Replaces each other file with inode 0, so that only that file of a batch fails.
    package func masking(allowing isAllowed: (InodeID) -> Bool) -> [FileEnd] {
        map { file in
            var file = file
            if !isAllowed(file.inode) { file.inode = InodeID(rawValue: 0) }
            return file
        }
    }
}

extension Change {
    /// Whether a descriptor that is open for writing suffices for the change (S19).
    package var needsOnlyOpenFiles: Bool {
        switch self {
        case .extend, .allocate, .reallocate, .truncate, .volume(.thaw), .volume(.overlay): true
        case .lock(let lock, _): lock.flavour != .names && lock.flavour != .placement
        default: false
        }
    }
}

extension FileTree {
    /// The change as it is executed under a key. Throws stale for an inode out of scope, as if it
    /// did not exist; also accessDenied, notPermitted and readOnly.
    func permitted(_ change: Change, with key: ClientKey, by session: SessionID) throws(FileError)
        -> Change
    {
        let writes = !key.isReadOnly && !key.isToken
        var touched = touched(by: change)
        switch change {
        case .openSession, .renewSession, .closeSession, .releaseOrphans, .unlock: return change
        case .volume(.release), .volume(.refreshed), .succeed: return change
        // `MasterState` checks the operations of an administrator.
        case .operate: throw .notPermitted
        case .volume(let inner) where inner.isManagement:
            if let error = refusal(ofManagement: inner, with: key, by: session) { throw error }
            return change
        case .reserve(let count): return .reserve(writes ? count : 0)
        case .access(let accesses):
            let wanted: Rights = key.account == nil ? [] : .read
            let own = accesses.filter {
                writes && rights(on: $0.inode, with: key, by: session)?.contains(wanted) == true
            }
            // A read must not fail because its access time cannot be stored.
            return own.isEmpty ? .unlock([]) : .access(own)
        case .lock(let request, _) where request.flavour.isOfApplications: break
        case _ where !writes: throw .readOnly
        case .extend(let files, let numbers):
            let allowed = files.masking {
                rights(on: $0, with: key, by: session)?.contains(.write) == true
            }
            return .extend(allowed, numbers: numbers)
        case .delegate(let directories, let names):
            let allowed = directories.filter {
                (try? permitted(.lock(.names(of: $0)), with: key, by: session)) != nil
            }
            return .delegate(allowed, names: names)
        // A placement names an inode that the session has reserved.
        case .lock(let request, _) where request.flavour == .placement: return change
        case .lock(let request, _): touched = [request.inode]
        case .volume(.acquire(let id, _, _)):
            if !volumes.covers(id, volume(of: key.root)) {
                touched = [volumes[id]?.root ?? key.root]
            }
        case .volume(.clone(let items)): touched += items.map(\.source)
        case .volume(.cloneContent(let source, _)): touched.append(source.inode)
        case .volume(.freezeSource(let request)), .volume(.share(let request)):
            touched = [request.source, request.target]
        // The entries of a journal are checked one by one.
        case .journal, .create, .link, .unlink, .removeDirectory, .rename, .setAttributes,
            .truncate, .allocate, .setExtendedAttribute, .removeExtendedAttribute, .volume,
            .publish, .reallocate,
            .remove:
            break
        }
        guard touched.allSatisfy({ reaches($0, with: key, by: session) }) else { throw .stale }
        // The lock of a directory would let a reader keep exclusive mounts away (K44).
        if !writes, case .lock(let request, _) = change, home(of: request.inode) == request.inode {
            throw .isDirectory
        }
        if key.account != nil, discardsProtected(by: change, with: key, by: session) {
            throw .notPermitted
        }
        return key.squashesRoot ? try squashed(change, by: key) : change
    }

    /// The key under which a request for a write lease is checked. During a conversion, a key's
    /// directory and its files can have different labels, so the directory's position decides.
    func key(_ key: ClientKey, forLeaseOf id: VolumeID) -> ClientKey {
        guard conversions[id] != nil, let volume = volumes[id] else { return key }
        var widened = key
        (widened.root, widened.squashesRoot, widened.account) = (volume.root, false, nil)
        // A session also reaches its delegated directories, wherever they are.
        return reaches(key.root, with: widened, by: .none) ? widened : key
    }
}
