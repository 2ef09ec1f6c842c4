// The cell as its leader sees it at one moment: the only input of every placement decision.
//
// Invariant: the tables are sorted by id, each id once; members of sets need not be known.

package import Base

/// Servers, disks and open sets, with their use and load.
package struct ClusterView: Hashable, Sendable {
    /// A chunk server, or of one with several disks one of them.
    package struct Server: Hashable, Sendable {
        package var id: ServerID
        /// Its machine: servers with the same host fail together.
        package var host: String
        /// Its rack; empty: unknown.
        package var rack: String
        /// Whether the leader heard of it within `Limits.serverSilence`.
        package var isUp: Bool
        /// Its copies are to go elsewhere.
        package var isDraining: Bool

        package init(
            id: ServerID, host: String, rack: String, isUp: Bool, isDraining: Bool = false
        ) {
            self.id = id
            self.host = host
            self.rack = rack
            self.isUp = isUp
            self.isDraining = isDraining
        }
        /// Its process, as a name: the same for all disks of one.
        var unit: String { "\(id.unit)" }
    }

    package struct Disk: Hashable, Sendable {
        package var id: DiskID
        package var server: ServerID
        /// Bytes that may be used there.
        package var capacity: UInt64
        /// Bytes that are used.
        package var used: UInt64
        /// Bytes read and written in the last second.
        package var recentBytes: UInt64
        /// Requests that wait there.
        package var queue: UInt32
        /// How long it takes until something is durable there, in microseconds, averaged.
        package var flushTime: UInt32
        /// It delayed writes too long, lately (C21).
        package var isGray: Bool
        /// A write or flush failed there (S4).
        package var hasFailed: Bool
        package var medium: Medium

        package init(
            id: DiskID, server: ServerID, capacity: UInt64, used: UInt64,
            recentBytes: UInt64 = 0, queue: UInt32 = 0, flushTime: UInt32 = 0,
            isGray: Bool = false, hasFailed: Bool = false, medium: Medium = .ssd
        ) {
            self.id = id
            self.server = server
            self.capacity = capacity
            self.used = used
            self.recentBytes = recentBytes
            self.queue = queue
            self.flushTime = flushTime
            self.isGray = isGray
            self.hasFailed = hasFailed
            self.medium = medium
        }
        /// Nil stands for any medium.
        package func has(_ wanted: Medium?) -> Bool { wanted == nil || wanted == medium }
        /// Bytes that are free.
        package var free: UInt64 { capacity > used ? capacity - used : 0 }
        /// A copy never uses a disk's reserve, and needs some room for the records' headers.
        package func hasRoom(for bytes: UInt64) -> Bool { free > bytes + bytes / 16 }
        /// Of the capacity, 0 to 100; a disk without capacity is full.
        package var usedPercent: Int {
            guard capacity > used else { return 100 }
            return Int(UInt128(used) * 100 / UInt128(capacity))
        }
        /// Loads in steps of twice as much, so that noise decides nothing.
        package var loadClass: Int {
            let bytes = UInt64.bitWidth - (recentBytes >> 20).leadingZeroBitCount
            let waiting = UInt32.bitWidth - (queue >> 2).leadingZeroBitCount
            return max(bytes, waiting, delayClass)
        }
        /// Of the flush time, in the same steps; 0 below a millisecond.
        package var delayClass: Int { UInt32.bitWidth - (flushTime >> 10).leadingZeroBitCount }
    }

    /// A set that takes new chunks.
    package struct OpenSet: Hashable, Sendable {
        package var set: SetID
        package var members: [DiskID]
        package var primary: DiskID
        /// Stored bytes of live extents.
        package var stored: UInt64
        /// Bytes read and written in the last second.
        package var recentBytes: UInt64

        package init(
            set: SetID, members: [DiskID], primary: DiskID, stored: UInt64, recentBytes: UInt64
        ) {
            self.set = set
            self.members = members
            self.primary = primary
            self.stored = stored
            self.recentBytes = recentBytes
        }
    }

    /// A disk's failure domains as numbers, and its state. Searches over all disks read only this.
    struct Site: Hashable, Sendable {
        var unit: UInt64
        var host: Int32
        /// 0 if the rack is unknown.
        var rack: Int32
        var obstacle: DiskObstacle?
        /// The number of open sets whose primary is the disk.
        var primaries: Int32 = 0
    }

    /// In ascending order of ids.
    package let servers: [Server]
    package let disks: [Disk]
    package private(set) var sets: [OpenSet] = []
    /// The room of the open set that has the most.
    package private(set) var mostRoom: UInt64 = 0
    /// One for each element of `disks`.
    private(set) var sites: [Site] = []
    /// The used share of the capacity of all disks that have not failed, 0 to 100.
    let usedPercent: Int
    /// A disk whose delay is of a higher class is much slower than most.
    package let slowestUsual: Int
    /// Nowhere is room for a new set: chunks go to sets on full disks, and who writes there is told
    /// that they are full (C20).
    package var takesFull = false
    /// A set with this many stored bytes takes no new chunks.
    package var setSize = Limits.setStored
    /// Which servers cannot connect to each other.
    package var links = LinkMap()
    /// The medium that the set or group which is being placed prefers.
    package var medium: Medium?
    /// Some sets ask for a medium, so plans move no replica to another one.
    package var separatesMedia = false
    /// Servers in maintenance, where enough others are there for new data.
    private var avoided: Set<ServerID> = []

    /// Tables in any order, each id once.
    package init(servers: [Server], disks: [Disk], sets: [OpenSet]) {
        self.servers = servers.sorted { $0.id < $1.id }
        self.disks = disks.sorted { $0.id < $1.id }
        var total = (used: 0 as UInt128, capacity: 1 as UInt128)
        for disk in disks where !disk.hasFailed {
            total.used += UInt128(min(disk.used, disk.capacity))
            total.capacity += UInt128(disk.capacity)
        }
        usedPercent = Int(total.used * 100 / total.capacity)
        let delays = disks.lazy.filter { !$0.hasFailed }.map(\.delayClass).sorted()
        let middle = delays.isEmpty ? 0 : delays[(delays.count - 1) / 2]
        slowestUsual = max(middle, Self.quickClass) + 2
        precondition(Self.isStrict(self.servers, \.id), "a server is in the view once")
        precondition(Self.isStrict(self.disks, \.id), "a disk is in the view once")
        sites = makeSites()
        replaceSets(sets)
    }

    private func makeSites() -> [Site] {
        var numbers: [String: Int32] = ["": 0]
        func number(_ name: String) -> Int32 {
            if let known = numbers[name] { return known }
            let new = Int32(numbers.count)
            numbers[name] = new
            return new
        }
        return disks.map { disk in
            guard let server = server(disk.server) else {
                return Site(unit: disk.server.unit, host: -1, rack: -1, obstacle: .unknown)
            }
            return Site(
                unit: server.id.unit, host: number(server.host), rack: number(server.rack),
                obstacle: obstacle(disk, server))
        }
    }

    /// Replaces the open sets. They may be in any order.
    package mutating func replaceSets(_ new: [OpenSet]) {
        sets = new.sorted { $0.set < $1.set }
        precondition(Self.isStrict(sets, \.set), "a set is in the view once")
        for index in sites.indices { sites[index].primaries = 0 }
        mostRoom = 0
        for set in sets {
            countPrimary(set.primary)
            mostRoom = max(mostRoom, room(on: set.members))
        }
    }

    /// The bytes that a set on these disks can still take.
    package func room(on members: [DiskID]) -> UInt64 {
        members.reduce(UInt64.max) { min($0, disk($1)?.free ?? 0) }
    }

    /// The room that suffices for a new chunk: its own, that of the chunks which its file allocates
    /// `ahead` of it, and that of three more, which other writers may fill before the next report.
    package static func safeRoom(ahead: Int) -> UInt64 { UInt64((4 + ahead) * Limits.chunk) }

    /// The room that the set of a new chunk must have (C40).
    func neededRoom(ahead: Int) -> UInt64 { min(Self.safeRoom(ahead: ahead), mostRoom / 2) }

    /// Counts one more open set for a primary, so that the next new set prefers another.
    package mutating func countPrimary(_ id: DiskID) {
        if let index = position(of: id) { sites[index].primaries += 1 }
    }

    /// Of disks that nobody calls slow: up to 8 ms.
    private static let quickClass = 3

    private static func isStrict<Item, Key: Comparable>(
        _ items: [Item], _ key: (Item) -> Key
    ) -> Bool {
        zip(items, items.dropFirst()).allSatisfy { key($0) < key($1) }
    }

    private static func find<Item, Key: Comparable>(
        _ items: [Item], _ wanted: Key, _ key: (Item) -> Key
    ) -> Int? {
        let low = items.sortedIndex(notBelow: { key($0) < wanted })
        return low < items.count && key(items[low]) == wanted ? low : nil
    }

    /// The index of a disk in `disks` and `sites`.
    func position(of id: DiskID) -> Int? { Self.find(disks, id) { $0.id } }
    /// The positions of those disks whose servers are known.
    func positions(of ids: [DiskID]) -> [Int] {
        ids.compactMap(position).filter { sites[$0].obstacle != .unknown }
    }
    package func disk(_ id: DiskID) -> Disk? { position(of: id).map { disks[$0] } }
    package func server(_ id: ServerID) -> Server? {
        Self.find(servers, id) { $0.id }.map { servers[$0] }
    }

    /// Whether the disk's flushes take much longer than those of most disks.
    package func isSlow(_ disk: Disk) -> Bool { disk.delayClass > slowestUsual }
    package func slowCount(of ids: [DiskID]) -> Int { ids.count { disk($0).map(isSlow) ?? false } }

    /// Whether a few new chunks could fill the disk while the cell still has room: it has less than
    /// 1 GiB free, and its free share is below three quarters of the cell's.
    package func isFillingEarly(_ disk: Disk) -> Bool {
        disk.free < 1 << 30 && (100 - disk.usedPercent) * 4 < (100 - usedPercent) * 3
    }

    /// What speaks against the disk; nil: it may be used. `isBack`: for a set that it left.
    package func obstacle(_ id: DiskID, isBack: Bool = false) -> DiskObstacle? {
        guard let index = position(of: id) else { return .unknown }
        let disk = disks[index]
        guard isBack, let server = server(disk.server) else { return sites[index].obstacle }
        return obstacle(disk, server, isBack: isBack)
    }

    func obstacle(_ disk: Disk, _ server: Server, isBack: Bool = false) -> DiskObstacle? {
        if !server.isUp { return .serverIsDown }
        if disk.hasFailed { return .hasFailed }
        if disk.isGray { return .isGray }
        if server.isDraining || !isBack && avoided.contains(server.id) { return .isDraining }
        // What is kept for deletes, epochs and repairs is no part of the capacity (C20).
        return disk.free == 0 ? .isFull : nil
    }

    /// These are in maintenance: nothing new goes there, unless it would have fewer copies then.
    package mutating func rest(_ resting: [ServerID], goal: Redundancy) {
        guard !resting.isEmpty || !avoided.isEmpty else { return }
        let wanted = Set(resting)
        avoid([])
        let others = disks.indices.filter {
            sites[$0].obstacle == nil && !wanted.contains(disks[$0].server)
        }
        if !goal.isShort(Set(others.map { sites[$0].unit }).count) { avoid(wanted) }
    }

    private mutating func avoid(_ new: Set<ServerID>) {
        let changed = avoided.symmetricDifference(new)
        avoided = new
        for (index, disk) in disks.enumerated() where changed.contains(disk.server) {
            if let server = server(disk.server) { sites[index].obstacle = obstacle(disk, server) }
        }
    }

    /// Whether the disk has another medium than the set or group that is being placed.
    package func isForeign(_ disk: Disk) -> Bool { !disk.has(medium) }

    /// Prefers a medium. Other disks stand in for missing ones (E18), but if too few servers are
    /// left for writing because their disks are full, new chunks get ENOSPC (E17).
    package mutating func prefer(_ wanted: Medium, for goal: Redundancy) {
        medium = wanted
        let own = zip(disks, sites).filter { $0.0.medium == wanted }.map { $0.1 }
        let (usable, full) = (
            Set(own.filter { $0.obstacle == nil }.map(\.unit)),
            own.filter { $0.obstacle == .isFull }.map(\.unit)
        )
        if !goal.acceptsWrites(with: usable.count),
            goal.acceptsWrites(with: usable.union(full).count)
        {
            takesFull = true
        }
    }

    /// Whether new chunks may go to sets with a member there.
    package func takesChunks(_ id: DiskID) -> Bool {
        if let index = position(of: id) { takesChunks(at: index) } else { false }
    }
    func takesChunks(at index: Int) -> Bool {
        let obstacle = sites[index].obstacle
        return obstacle == nil || takesFull && obstacle == .isFull
    }
}
