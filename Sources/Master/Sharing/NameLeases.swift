// The name leases of directories (K27). Such a lease covers a directory's permissions and a few of
// its names, so that changes of other names do not recall it. `DirectoryLeases` renews, recalls and
// ends it together with the session's lease of the whole directory.

import Base

struct NameLeases: Sendable {
    private struct Lease: Sendable {
        /// The sequence number of the client's newest request.
        var number: UInt64 = 0
        /// The names, each with the holder's first change that knows of its lease.
        var names: [[UInt8]: RequestNumber] = [:]
    }
    private struct Holder: Sendable {
        var directories: Set<InodeID> = []
        var names = 0
    }
    private static let namesPerSession = 4_096
    private static let capacity = 1 << 18

    private var leases: [InodeID: [SessionID: Lease]] = [:]
    private var places: [NamePlace: Set<SessionID>] = [:]
    private var holders: [SessionID: Holder] = [:]
    /// The number of leases and of their names.
    private var size = 0

    var isEmpty: Bool { leases.isEmpty }
    func directories(of session: SessionID) -> Set<InodeID> { holders[session]?.directories ?? [] }
    func sessions(in directory: InodeID) -> [SessionID] { leases[directory]?.keys.sorted() ?? [] }
    func sessions(at place: NamePlace) -> [SessionID] { places[place]?.sorted() ?? [] }
    /// The number of the session's newest request for the directory; nil if it has no lease.
    func number(of directory: InodeID, _ session: SessionID) -> UInt64? {
        leases[directory]?[session]?.number
    }
    /// Whether the session must return its names before it can lease more.
    func isFull(_ session: SessionID) -> Bool {
        holders[session]?.names ?? 0 >= Self.namesPerSession
    }

    /// Creates or extends a lease. Returns false if there is no room.
    mutating func add(
        _ names: [[UInt8]], in directory: InodeID, number: UInt64, nextChange: RequestNumber,
        of session: SessionID
    ) -> Bool {
        let isNew = self.number(of: directory, session) == nil
        guard size < Self.capacity, !isFull(session),
            !isNew || directories(of: session).count < Limits.grantedDirectories
        else { return false }
        var lease = leases[directory]?.removeValue(forKey: session) ?? Lease()
        let before = lease.names.count
        lease.number = max(lease.number, number)
        for name in names {
            lease.names[name] = max(lease.names[name] ?? nextChange, nextChange)
            places[NamePlace(parent: directory, name: name), default: []].insert(session)
        }
        holders[session, default: Holder()].directories.insert(directory)
        holders[session]?.names += lease.names.count - before
        size += lease.names.count - before + (isNew ? 1 : 0)
        leases[directory, default: [:]][session] = lease
        return true
    }

    /// Ends the lease of a name that its holder creates. A create that is older than the lease,
    /// such as one that the client has abandoned, must recall it instead.
    mutating func consume(_ place: NamePlace, by change: RequestNumber, of session: SessionID) {
        guard let first = leases[place.parent]?[session]?.names[place.name], first <= change else {
            return
        }
        leases[place.parent]?[session]?.names[place.name] = nil
        unlist(place, of: session)
    }

    mutating func remove(_ directory: InodeID, of session: SessionID) {
        guard let lease = leases[directory]?.removeValue(forKey: session) else { return }
        if leases[directory]?.isEmpty == true { leases[directory] = nil }
        for name in lease.names.keys {
            unlist(NamePlace(parent: directory, name: name), of: session)
        }
        size -= 1
        holders[session]?.directories.remove(directory)
        if holders[session]?.directories.isEmpty == true { holders[session] = nil }
    }

    private mutating func unlist(_ place: NamePlace, of session: SessionID) {
        places[place]?.remove(session)
        if places[place]?.isEmpty == true { places[place] = nil }
        holders[session]?.names -= 1
        size -= 1
    }
}
