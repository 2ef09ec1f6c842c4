// Read-ahead across files (K29). A prefetched file is an `OpenInode` outside the open table, whose
// fetches have started. The leader does not know of it.
//
// Invariants:
//  1. An open adopts a prefetched file only if it finds the same attributes, layout and session.
//  2. No file is both prefetched and open, so no write of this client can miss a prefetched block.
//  3. The files fit a share of the read-ahead budget. An unused one keeps its room until it
//     expires, which limits the rate of useless fetches.

package import Base
package import ClientMetadata
import ClientPure
import ClientSessions
import Platform

extension FileVersion {
    /// The locations of sets do not matter, because `SetRoutes` has them.
    fileprivate func matches(_ other: FileVersion) -> Bool {
        var layout = layout
        layout.sets = other.layout.sets
        return attributes == other.attributes && layout == other.layout
            && session === other.session && epoch == other.epoch
    }
}

package final class FilePrefetcher: Sendable {
    private struct File {
        let version: FileVersion
        let node: OpenInode
        let expiry: Instant
    }
    private struct State {
        var files: [InodeID: File] = [:]
        var bytes: UInt64 = 0
        /// The share of the budget. It shrinks only with the next batch or `trim`.
        var share: UInt64 = 0

        mutating func remove(_ inode: InodeID) -> File? {
            let file = files.removeValue(forKey: inode)
            bytes -= file?.version.attributes.size ?? 0
            return file
        }
    }
    /// The read-ahead within a larger file hides most of its round trips.
    private static let largestFile: UInt64 = 256 << 10
    private static let mostFiles = 512
    private static let lifetime = ReadAheadBudget.idleTime / 2

    private let metadata: MetadataClient
    private let data: DataPath
    private let namespace: Namespace
    private let predictor = Monitor(WalkPredictor(), rank: .walks)
    private let state = Monitor(State(), rank: .inode)
    private var table: OpenTable { data.table }

    package init(namespace: Namespace, metadata: MetadataClient, data: DataPath) {
        (self.namespace, self.metadata, self.data) = (namespace, metadata, data)
    }

    // MARK: Prediction

    package func noteListing(of directory: InodeID, subdirectories: [InodeID]) {
        predictor.withLock { $0.noteListing(of: directory, subdirectories: subdirectories) }
    }

    /// Records an open, and returns the files that are likely to follow it.
    package func predict(after inode: InodeID, isCached: Bool) -> [InodeID] {
        guard let home = namespace.cachedDirectory(of: inode) else { return [] }
        let now = BootClock.now()
        return predictor.withLock {
            $0.noteOpen(
                WalkPosition(inode, in: home), isCached: isCached, now: now,
                size: namespace.cachedSize, namespace.cachedEntries)
        }
    }

    // MARK: Fetching

    /// Starts to fetch the small files among these whose metadata is cached.
    package func fetch(_ inodes: [InodeID]) {
        guard !inodes.isEmpty, let session = metadata.masters.liveSession else { return }
        fetch(inodes.compactMap { namespace.cachedFile($0, in: session) }, in: session)
    }

    /// Starts to fetch a small file beside the query that opens it.
    package func fetch(beforeOpening inode: InodeID) {
        guard let version = namespace.lookedUpFile(inode), !table.isOpen(inode) else { return }
        fetch([version], in: version.session)
    }

    private func fetch(_ versions: [FileVersion], in session: ClientSession) {
        let expiry = BootClock.now() + Self.lifetime
        let wanted = versions.compactMap { version -> File? in
            guard version.attributes.kind == .file,
                (1...Self.largestFile).contains(version.attributes.size)
            else { return nil }
            let node = OpenInode(version, data: data)
            return isKeptByKernel(node) ? nil : File(version: version, node: node, expiry: expiry)
        }
        // An open that this check misses finds the file in `state`, and removes it.
        let closed = admit(wanted).filter { node in
            guard table.isOpen(node.inode) else { return true }
            state.withLock { _ = $0.remove(node.inode) }
            return false
        }
        data.fetcher.fetchTogether(closed, upTo: Self.largestFile, in: session)
    }

    private func isKeptByKernel(_ node: OpenInode) -> Bool {
        var pages = table.retention(of: node)
        guard pages.hasPages else { return false }
        if metadata.grants.wasNeverShared(node.inode) { pages.markExclusive() }
        return pages.trust != .outdated && pages.trust != .diverged
    }

    /// Adds the new files that fit, and returns them.
    private func admit(_ wanted: [File]) -> [OpenInode] {
        guard !wanted.isEmpty else { return [] }
        return state.withLock { state in
            let total = wanted.reduce(state.bytes) { $0 + $1.version.attributes.size }
            state.share = data.readAhead.resizeFileShare(to: total, outstanding: state.bytes)
            var admitted: [OpenInode] = []
            for file in wanted where state.files[file.node.inode] == nil {
                let bytes = state.bytes + file.version.attributes.size
                guard bytes <= state.share, state.files.count < Self.mostFiles else { break }
                state.files[file.node.inode] = file
                state.bytes = bytes
                admitted.append(file.node)
            }
            return admitted
        }
    }

    /// The state for a file that is entering the open table.
    package func node(for version: FileVersion) -> OpenInode {
        guard let file = state.withLock({ $0.remove(version.attributes.inode) }),
            file.version.matches(version)
        else { return OpenInode(version, data: data) }
        file.node.renew(at: BootClock.now())
        return file.node
    }

    /// Some files may have changed although their attributes have not (K11).
    func discardAll() { state.withLock { ($0.files, $0.bytes) = ([:], 0) } }

    /// Drops the files that no program has opened in time, and returns unused memory.
    package func trim() {
        let now = BootClock.now()
        let unused = state.withLock { state -> [InodeID] in
            let expired = state.files.filter { $0.value.expiry <= now }.keys.sorted()
            for inode in expired { _ = state.remove(inode) }
            if state.share > state.bytes {
                state.share = data.readAhead.resizeFileShare(
                    to: state.bytes, outstanding: state.bytes)
            }
            return expired
        }
        predictor.withLock { predictor in
            predictor.noteUnused(Set(unused), now: now)
            predictor.trim(now: now)
        }
    }
}
