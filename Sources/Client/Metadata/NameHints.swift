// The names under which this client last saw inodes. The hints may be stale or missing.

package import Base
import ClientSessions
import Platform

package final class NameHints: Sendable {
    private struct State {
        /// Separate tables keep a stream of new files from evicting their directories.
        var files = RecentTable<InodeID, NamePlace>(generation: 2 * Limits.journalLength)
        var directories = RecentTable<InodeID, NamePlace>(generation: 2 * Limits.journalLength)
        var lookups = RecentTable<NamePlace, Attributes?>(generation: 1_024)
    }
    /// Stale hints can form a cycle.
    private static let depth = 256

    private let state = Locked(State())
    private let recovery: RecoveryLog?

    init(recovery: RecoveryLog? = nil) { self.recovery = recovery }

    package func record(_ file: Attributes, in parent: InodeID, _ name: [UInt8]) {
        guard !name.isEmpty, !name.elementsEqual("..".utf8) else { return }
        let place = NamePlace(parent: parent, name: name)
        if file.kind == .directory { recovery?.noteDirectory(file.inode, at: place) }
        inherit(file.inode, place, isDirectory: file.kind == .directory)
    }
    /// Records a name without writing it to the recovery log.
    package func inherit(_ inode: InodeID, _ place: NamePlace, isDirectory: Bool) {
        state.withLock { state in
            if isDirectory {
                state.directories.set(inode, to: place)
            } else {
                state.files.set(inode, to: place)
            }
        }
    }

    /// Runs a lookup and keeps its result. The kernel looks a name up just before it changes it.
    func recordLookup(of name: [UInt8], in parent: InodeID, _ lookup: () throws(FileError) -> Found)
        throws(FileError) -> Found
    {
        let result = Result(catching: lookup)
        state.withLock {
            $0.lookups.set(NamePlace(parent: parent, name: name), to: try? result.get().attributes)
        }
        return try result.get()
    }

    func lastLookup(in parent: InodeID, _ name: [UInt8]) -> Attributes? {
        state.withLock { $0.lookups[NamePlace(parent: parent, name: name)] ?? nil }
    }

    package func parent(of inode: InodeID) -> InodeID? { place(of: inode)?.parent }

    /// The directory whose delegation would cover an inode.
    func home(of inode: InodeID) -> InodeID? {
        state.withLock { $0.directories[inode] == nil ? $0.files[inode]?.parent : inode }
    }
    /// The path for a message. It is relative if an ancestor is unknown.
    package func path(of inode: InodeID) -> String {
        var names: [String] = []
        var next = inode
        while names.count < Self.depth, let place = place(of: next) {
            names.append(String(name: place.name))
            next = place.parent
        }
        guard !names.isEmpty else { return "inode \(inode)" }
        return ((next == .root ? "/" : "") + names.reversed().joined(separator: "/")).shellQuoted
    }

    package func place(of inode: InodeID) -> NamePlace? {
        state.withLock { $0.files[inode] ?? $0.directories[inode] }
    }
}
