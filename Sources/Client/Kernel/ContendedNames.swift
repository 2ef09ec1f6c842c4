// Lets a call succeed on a name that other clients keep replacing (K25).
//
// The kernel looks a name up, and then opens or queries the inode in a second request. If the inode
// is gone by then, that request fails with ESTALE, and the kernel repeats both, but only once. The
// first failure therefore marks the name. A lookup of a marked name opens the file before it
// replies. The file stays open until the kernel forgets it, which it cannot do during a call on the
// file.

package import Base
import Client
import ClientData
package import ClientSessions
import Platform

package final class ContendedNames: Sendable {
    /// Bounds marks, and files that the kernel keeps cached. A mount that is suspended for this
    /// long loses its session, and its removed files with it.
    private static let term = Limits.sessionTerm
    private static let capacity = 4_096

    private struct State {
        var marks = RecentTable<NamePlace, Instant>(generation: ContendedNames.capacity)
        var held: [InodeID: (file: OpenFile, end: Instant)] = [:]
    }
    private let cache: KernelCache
    private var fileSystem: FileSystem { cache.client }
    private let state = Locked(State())

    package init(_ cache: KernelCache) { self.cache = cache }

    /// The kernel is about to use its only retry on this name.
    package func mark(_ name: NamePlace) {
        state.withLock { $0.marks.set(name, to: BootClock.now() + Self.term) }
    }
    /// Runs a request on an inode, and marks the inode's names if it is gone.
    package func watching<Value>(_ inode: InodeID, _ body: () throws(FileError) -> Value)
        throws(FileError)
        -> Value
    {
        do throws(FileError) {
            return try body()
        } catch {
            if error == .stale { cache.names(of: inode).forEach(mark) }
            throw error
        }
    }

    /// Keeps the result of a lookup alive if its name is marked. The caller has counted the
    /// kernel's reference. Returns false if the file is gone already.
    package func hold(_ inode: InodeID, named name: NamePlace, _ cancellation: Cancellation)
        throws(FileError) -> Bool
    {
        let isNeeded = state.withLock { state in
            guard let end = state.marks[name], BootClock.now() < end else { return false }
            state.held[inode]?.end = BootClock.now() + Self.term
            return state.held[inode] == nil && state.held.count < Self.capacity
        }
        guard isNeeded else { return true }
        do throws(FileError) {
            let (file, _) = try fileSystem.open(inode, options: OpenOptions(), cancellation)
            let end = BootClock.now() + Self.term
            if let other = state.withLock({ $0.held.updateValue((file, end), forKey: inode) }) {
                fileSystem.release(other.file)
            }
            return true
        } catch {
            guard error == .stale else { throw error }
            return false
        }
    }

    /// The kernel has dropped references to an inode.
    package func didForget(_ inode: InodeID) {
        let file = state.withLock { state -> OpenFile? in
            guard state.held[inode] != nil, !cache.isReferenced(inode) else {
                return nil
            }
            return state.held.removeValue(forKey: inode)?.file
        }
        if let file { fileSystem.release(file) }
    }

    package func expire() {
        let now = BootClock.now()
        let files = state.withLock { state in
            let old = state.held.filter { $0.value.end <= now }.keys.sorted()
            return old.compactMap { state.held.removeValue(forKey: $0)?.file }
        }
        files.forEach(fileSystem.release)
    }
}
