// The permissions of a caller for whom no kernel checks them: a key, and a user below a base.

package import Base

/// A tree as one caller sees them.
package struct TreeAccess {
    let tree: FileTree
    let base: InodeID
    let session: SessionID
    let scope: UserScope
    let key: ClientKey?
    /// Before log format 4, only the present place of a row counts.
    let checksOrigin: Bool

    package init(
        _ tree: FileTree, _ scope: UserScope = UserScope(), key: ClientKey? = nil,
        session: SessionID = .none, rules: Rules
    ) {
        (self.tree, self.key, self.session) = (tree, key, session)
        self.scope = key?.account?.scope(below: scope.base) ?? scope
        base = scope.base == .root ? key?.root ?? .root : scope.base
        checksOrigin = rules.has(.deletedOrigins)
    }

    var isUnrestricted: Bool { key == nil && scope.user == 0 && base == .root }

    /// The directory may be live or deleted.
    func userHas(_ wanted: Rights, on directory: InodeID) -> Bool {
        guard scope.user != 0 else { return true }
        guard
            let version = tree.inodes.find(directory).map(tree.version)
                ?? tree.deleted.row(of: directory)?.copy.first
        else { return false }
        // An owner could change the mode, and a read-only directory must get its entries back.
        let wanted = version.record.user == scope.user ? wanted.subtracting(.write) : wanted
        return version.allows(wanted, to: scope)
    }

    /// Whether the directories, innermost first, lead to the base, and the user may search them.
    func isSearchable(_ directories: some Sequence<InodeID>) -> Bool {
        for directory in directories {
            guard userHas(.search, on: directory) else { return false }
            if directory == base { return true }
        }
        return false
    }

    /// The attributes of a live directory that the caller may search.
    func enter(_ directory: InodeID) throws(FileError) -> Attributes {
        guard !directory.isHistorical else { throw .readOnly }
        if let key {
            guard let rights = tree.rights(on: directory, with: key, by: session) else {
                throw .stale
            }
            guard rights.contains(.search) else { throw .accessDenied }
        }
        let found = tree.attributes(try tree.directorySlot(directory))
        guard isSearchable(tree.ancestors(of: directory)) else { throw .accessDenied }
        return found
    }

    /// Whether the caller has a right on a live directory, whatever the path to it.
    func has(_ right: Rights, on directory: Attributes) -> Bool {
        userHas(right, on: directory.inode)
            && key.map { tree.rights(of: $0, on: directory).contains(right) } ?? true
    }
    /// Different entries of an ACL may grant the two rights.
    func mayList(_ directory: Attributes) -> Bool {
        has(.read, on: directory) && has(.search, on: directory)
    }

    /// The path of an inode from the base; nil if it lies elsewhere.
    func path(of inode: InodeID) -> [UInt8]? {
        tree.path(of: inode, from: base, limit: Limits.symlinkTarget)
    }
}
