// The shared directories that a client caches under leases (K17) and name leases (K27). Both
// leases of a directory are returned together.
//
//   a lease     event                                                next
//   (none)      granted, and not recalled since it was requested     held
//   held        recalled, changed by this client, idle, or evicted   (none): returned
//   held        another master leads                                 (none)
//
// Invariant: a lease answers only before `until`. The client polled the leader less than
// `Limits.shareTerm` before that time, and the reply listed all recalls.

package import Base
package import FileTree

package struct DirectoryCopies: KnownNames, Sendable {
    private struct Request: Sendable {
        /// Nil if it asks only for name leases.
        let directory: InodeID?
        /// The directories that were returned while it was in flight. Its reply may contain them.
        var returned: Set<InodeID> = []
        /// The names that this client began to create meanwhile, which ends their leases.
        var created: [NamePlace] = []
    }
    /// An unused lease is returned after this time.
    private static let idle = Interval.seconds(5)

    private let session: SessionID
    private var part = FileTree.partial
    /// The time of each lease's last use.
    private var used: [InodeID: Instant] = [:]
    private var names: [InodeID: NameLease] = [:]
    private var requests: [UInt64: Request] = [:]
    /// The number of the last request.
    package private(set) var number: UInt64 = 0
    /// The leadership that granted the leases.
    package private(set) var leader: UInt64 = 0
    private var until = Instant.zero

    package init(of session: SessionID) { self.session = session }
    package var count: Int { used.count }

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
        let uses = used.merging(names.mapValues(\.used), uniquingKeysWith: max)
        let unused = uses.filter { now - $0.value > Self.idle }.keys.sorted()
        drop(wanted + unused)
        until = max(until, asked + Limits.shareTerm)
        return Array((wanted + unused).prefix(Limits.copies))
    }

    /// Returns the number of a new request, or nil if the lease is held or requested already.
    package mutating func beginRequest(for directory: InodeID) -> UInt64? {
        guard leader != 0, used[directory] == nil,
            !requests.values.contains(where: { $0.directory == directory })
        else { return nil }
        number += 1
        requests[number] = Request(directory: directory)
        return number
    }

    /// Returns the number of a new request for name leases, or nil if no leader grants any.
    package mutating func beginNameRequest() -> UInt64? {
        guard leader != 0 else { return nil }
        number += 1
        requests[number] = Request(directory: nil)
        return number
    }

    /// Ends a request. Returns the leases to return: those that were recalled meanwhile, and the
    /// least recently used ones if the cache is nearly full.
    package mutating func endRequest(
        _ number: UInt64, _ granted: [(Attributes, DirectoryContent)],
        names leased: [NameLease] = [],
        now: Instant
    ) -> [InodeID] {
        guard let request = requests.removeValue(forKey: number) else { return [] }
        var gone: [InodeID] = []
        for var lease in leased {
            let directory = lease.attributes.inode
            if request.returned.contains(directory) { gone.append(directory) }
            for place in request.created where place.parent == directory {
                lease.remove(place.name)
            }
            names[directory, default: lease].merge(lease)
        }
        for (attributes, content) in granted {
            if request.returned.contains(attributes.inode) {
                gone.append(attributes.inode)
            } else if used.updateValue(now, forKey: attributes.inode) == nil {
                part.take(attributes, content, for: session)
            }
        }
        if used.count > Limits.copies - Limits.grantedDirectories
            || part.inodeCount > Limits.heldInodes / 2
        {
            gone += used.sorted { ($0.value, $0.key) < ($1.value, $1.key) }.prefix(used.count / 2)
                .map(\.key)
        }
        drop(gone)
        return gone
    }

    private mutating func drop(_ directories: [InodeID]) {
        for number in requests.keys.sorted() { requests[number]?.returned.formUnion(directories) }
        for directory in directories { names[directory] = nil }
        for directory in directories where used.removeValue(forKey: directory) != nil {
            part.forget(directory, of: session)
        }
    }
    /// Drops the leases that a change of this client ends, and returns them.
    package mutating func drop(touchedBy change: Change) -> [InodeID] {
        guard !used.isEmpty || !names.isEmpty else { return [] }
        var touched = part.leasable(touchedBy: change)
        if case .delegate(let directories, _) = change { touched = directories }
        let gone = Set(touched.compactMap { part.home(of: $0) }.filter { used[$0] != nil })
            .union(nameLeases(endedBy: change, touched)).sorted()
        drop(gone)
        return gone
    }
    /// The leader recalls any name lease that is missing here.
    private func nameLeases(endedBy change: Change, _ touched: [InodeID]) -> [InodeID] {
        if case .create = change { return [] }
        let places = change.places
        var ended = touched.filter { inode in !places.contains { $0.parent == inode } }
        for place in places where names[place.parent]?.covers(place.name) == true {
            ended += [place.parent, names[place.parent]?.child(place.name)].compactMap(\.self)
        }
        return ended.filter { names[$0] != nil }
    }
    /// Gives up the lease of one name. The create has its change number, and is not sent yet.
    package mutating func willCreate(_ place: NamePlace) {
        names[place.parent]?.remove(place.name)
        for number in requests.keys.sorted() {
            if requests[number]?.created.count ?? 0 < Limits.directoryPage {
                requests[number]?.created.append(place)
            } else {
                requests[number]?.returned.insert(place.parent)
            }
        }
    }

    // MARK: Queries

    package func serves(_ inode: InodeID) -> Bool { part.isHeld(inode, by: session) }
    package func lacks(_ name: [UInt8]?, in directory: InodeID) -> Bool { false }
    package func home(of inode: InodeID) -> InodeID? { part.home(of: inode) }

    /// Answers from the name lease of a directory.
    package mutating func askNames<Value>(
        in directory: InodeID, now: Instant, _ body: (inout NameLease) -> Value?
    ) -> Value? {
        guard now < until, let index = names.index(forKey: directory),
            let value = body(&names.values[index])
        else { return nil }
        names.values[index].used = now
        return value
    }

    package mutating func ask<Value>(
        about inode: InodeID, now: Instant, _ body: (FileTree) throws(FileError) -> Value
    ) -> Result<Value, FileError>? {
        guard now < until, serves(inode), let home = part.home(of: inode) else { return nil }
        used[home] = now
        do throws(FileError) { return .success(try body(part)) } catch { return .failure(error) }
    }
}
