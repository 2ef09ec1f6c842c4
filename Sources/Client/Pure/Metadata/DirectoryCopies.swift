// The shared directories that a client caches under leases (K17).
//
//   a lease     event                                                next
//   (none)      granted, and not recalled since it was requested     held
//   held        recalled, changed by this client, idle, or evicted   (none): returned
//   held        another master leads                                 (none)
//
// A full cache would evict most leases before their second use. A lookup then requests a lease
// without the entries, which saves only the query for the directory in each path.
//
// Invariant: a lease answers only before `until`. The client polled the leader less than
// `Limits.shareTerm` before that time, and the reply listed all recalls.

package import Base
package import FileTree

package struct DirectoryCopies: KnownNames, Sendable {
    private struct Request: Sendable {
        let directory: InodeID
        let hasEntries: Bool
        /// The directories that were returned while it was in flight. Its reply may contain them.
        var returned: Set<InodeID> = []
    }
    /// An unused lease is returned after this time.
    private static let idle = Interval.seconds(5)
    /// Beyond either of these, the cache evicts leases.
    private static let mostLeases = Limits.copies - Limits.grantedDirectories
    private static let mostInodes = Limits.heldInodes / 2

    private let session: SessionID
    private var part = FileTree.partial
    /// The time of each lease's last use.
    private var used: [InodeID: Instant] = [:]
    /// The directories that are leased without their entries.
    private var withoutEntries: Set<InodeID> = []
    private var requests: [UInt64: Request] = [:]
    /// The number of the last request.
    package private(set) var number: UInt64 = 0
    /// The leadership that granted the leases.
    package private(set) var leader: UInt64 = 0
    private var until = Instant.zero
    /// No lease is requested, and those that arrive are returned.
    package var isPaused = false

    package init(of session: SessionID) { self.session = session }
    package var count: Int { used.count }
    /// Whether the entries of any directory fit without an eviction.
    package var hasRoom: Bool {
        used.count < Self.mostLeases && part.inodeCount + Limits.heldNames <= Self.mostInodes
    }

    // MARK: Acquiring and returning

    /// Applies the reply to a poll that was sent at `asked`. Returns the leases to return.
    package mutating func heard(
        _ leader: UInt64, _ wanted: [InodeID], asked: Instant, now: Instant
    ) -> [InodeID] {
        if leader != self.leader {
            let number = self.number
            self = DirectoryCopies(of: session)
            (self.leader, self.number) = (leader, number)
        }
        let unused = used.filter { now - $0.value > Self.idle }.keys.sorted()
        drop(wanted + unused)
        until = max(until, asked + Limits.shareTerm)
        return Array((wanted + unused).prefix(Limits.copies))
    }

    /// Returns the number of a new request, or nil if the lease is held or requested already.
    package mutating func beginRequest(for directory: InodeID, hasEntries: Bool = true) -> UInt64? {
        guard leader != 0, !isPaused,
            used[directory] == nil || hasEntries && withoutEntries.contains(directory),
            hasEntries || used.count < Self.mostLeases,
            !requests.values.contains(where: { $0.directory == directory })
        else { return nil }
        number += 1
        requests[number] = Request(directory: directory, hasEntries: hasEntries)
        return number
    }

    /// Ends a request. Returns the leases to return: those that were recalled meanwhile, and the
    /// least recently used ones if the cache is nearly full.
    package mutating func endRequest(
        _ number: UInt64, _ granted: [(Attributes, DirectoryContent)], now: Instant
    ) -> [InodeID] {
        guard let request = requests.removeValue(forKey: number) else { return [] }
        var gone: [InodeID] = []
        for (attributes, content) in granted {
            if isPaused || request.returned.contains(attributes.inode) {
                gone.append(attributes.inode)
            } else if used.updateValue(now, forKey: attributes.inode) == nil
                || withoutEntries.remove(attributes.inode) != nil
            {
                part.take(attributes, content, for: session)
                if !request.hasEntries { withoutEntries.insert(attributes.inode) }
            }
        }
        if used.count > Self.mostLeases || part.inodeCount > Self.mostInodes {
            gone += used.sorted { ($0.value, $0.key) < ($1.value, $1.key) }.prefix(used.count / 2)
                .map(\.key)
        }
        drop(gone)
        return gone
    }

    private mutating func drop(_ directories: [InodeID]) {
        for number in requests.keys.sorted() { requests[number]?.returned.formUnion(directories) }
        for directory in directories where used.removeValue(forKey: directory) != nil {
            withoutEntries.remove(directory)
            part.forget(directory, of: session)
        }
    }
    /// Drops the leases that a change of this client ends, and returns them.
    package mutating func drop(touchedBy change: Change) -> [InodeID] {
        guard !used.isEmpty else { return [] }
        var touched = part.leasable(touchedBy: change)
        if case .delegate(let directories, _) = change { touched = directories }
        let gone = Set(touched.compactMap { part.home(of: $0) }.filter { used[$0] != nil }).sorted()
        drop(gone)
        return gone
    }

    // MARK: Queries

    package func serves(_ inode: InodeID) -> Bool { part.isHeld(inode, by: session) }
    package func lacks(_ name: [UInt8]?, in directory: InodeID) -> Bool {
        !withoutEntries.isEmpty && withoutEntries.contains(directory)
    }
    package func home(of inode: InodeID) -> InodeID? { part.home(of: inode) }

    package mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>? {
        guard now < until, serves(inode), let home = part.home(of: inode) else { return nil }
        used[home] = now
        do throws(FileError) { return .success(try body(part)) } catch { return .failure(error) }
    }
}
