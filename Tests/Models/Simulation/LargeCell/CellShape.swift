// The size of a modelled cell, the identities of its disks, and its initial state.

package import Base
import MasterState

/// Hosts with equal disks, which hold equal numbers of full replica sets at goal 3.
package struct CellShape: Sendable {
    /// 1 PB on 240 disks.
    package static let a = CellShape(hosts: 20, disksPerHost: 12, sets: 233_000)
    /// 10 PB on 2,400 disks.
    package static let b = CellShape(hosts: 200, disksPerHost: 12, sets: 2_330_000)

    static let cell = CellID(high: 0xCE11, low: 1)
    static let goal = 3
    /// The wall time at which the cell starts, 47 minutes before a full hour.
    static let startTime = Timestamp(nanoseconds: 1_700_000_000_000_000_000)
    private static let copysetsPerDisk = 48
    private static let listsPerDisk = 16
    static let firstRun = Incarnation(rawValue: 0).next(salt: 0)
    static let masters = (1...3).map { number in
        MasterMember(
            id: MasterID(rawValue: number),
            address: PeerAddress(network: "master-\(number).example:9400", socket: "", machine: ""))
    }

    static func master(after master: MasterID) -> MasterID {
        masters[Int(master.rawValue) % masters.count].id
    }

    package var hosts: Int
    package var disksPerHost: Int
    package var sets: Int
    /// Each volume has a client key, an hourly schedule and one snapshot.
    package var volumes = 0
    /// The number of small files, which are spread evenly over the volumes and the sets.
    package var files = 0
    /// With a code, all data but one set for each disk is in groups.
    package var code: ErasureCode?
    /// The stripes that stand for the data of one group.
    package var stripes = 1
    /// The bytes per second that one disk divides among the copies that it sends or receives.
    package var diskRate: UInt64 = 200_000_000

    package init(hosts: Int, disksPerHost: Int, sets: Int) {
        self.hosts = hosts
        self.disksPerHost = disksPerHost
        self.sets = sets
    }

    /// Whether the cell can lose a host and still reach its goal, and fits the identifiers.
    package var isValid: Bool {
        (Self.goal + 1...4_096).contains(hosts) && (1...ServerID.disks).contains(disksPerHost)
            && sets >= disks && diskRate > 0 && volumes <= Limits.volumes
            && code?.width ?? 0 < hosts && stripes <= 16
    }
    package var disks: Int { hosts * disksPerHost }
    /// The bytes of one replica of every set.
    package var bytes: UInt64 { UInt64(sets) * Limits.setStored }
    private var replicaSets: Int { code == nil ? sets : disks }
    package var groups: Int { code.map { (sets - replicaSets) / $0.data } ?? 0 }
    var bytesPerDisk: UInt64 {
        let copies = replicaSets * Self.goal + groups * (code?.width ?? 0)
        return UInt64(copies) * Limits.setStored / UInt64(disks)
    }
    /// The disks start 70 % full.
    var diskCapacity: UInt64 { bytesPerDisk / 7 * 10 }

    func disks(of host: Int) -> Range<Int> { host * disksPerHost..<(host + 1) * disksPerHost }
    static func id(ofDisk disk: Int) -> DiskID { DiskID(rawValue: UInt64(disk + 1)) }
    static func index(of disk: DiskID) -> Int { Int(disk.rawValue) - 1 }

    /// The names and addresses are as long as those of a real installation.
    func server(ofDisk disk: Int) -> ServerRecord {
        let (host, slot) = disk.quotientAndRemainder(dividingBy: disksPerHost)
        let name = "storage-\(1_000 + host).example"
        return ServerRecord(
            id: ServerID(rawValue: UInt64(host + 1)).disk(slot), name: "\(name)/disk-\(slot)",
            rack: "",
            address: PeerAddress(
                network: "\(name):\(9_410 + slot)", socket: "/run/martlet/disk-\(slot).sock",
                machine: "00000000-0000-4000-8000-00000000\(1_000 + host)"))
    }

    /// The first configuration of every replica set.
    func layout() -> [SetConfiguration] {
        lists(replicaSets, of: Self.goal, perDisk: Self.copysetsPerDisk).enumerated().map {
            SetConfiguration(
                set: SetID(rawValue: UInt64($0 + 1)), epoch: Epoch.none.next, primary: $1[0],
                members: $1.sorted(), minMembers: 2)
        }
    }

    /// The columns of every group. Each group has the identifier after those of its columns.
    func columns() -> [[SetConfiguration]] {
        guard let width = code?.width else { return [] }
        return lists(groups, of: width, perDisk: Self.listsPerDisk).enumerated().map {
            group, list in
            list.enumerated().map { position, disk in
                SetConfiguration(
                    set: SetID(rawValue: UInt64(replicaSets + group * (width + 1) + position + 1)),
                    epoch: Epoch.none.next, primary: disk, members: [disk])
            }
        }
    }

    /// Each layer of `disks` lists uses every disk once in each position, and puts the disks of a
    /// list on different hosts. The layers repeat, so that a disk is in as many distinct lists as
    /// the placement policy allows.
    private func lists(_ count: Int, of width: Int, perDisk: Int) -> [[DiskID]] {
        var random = SeededRandom(seed: 1)
        let layers = (0..<(perDisk + width - 1) / width).map { _ in
            let hostSteps = [0] + (1..<hosts).shuffled(using: &random).prefix(width - 1)
            return hostSteps.map { (host: $0, slot: random.below(disksPerHost)) }
        }
        return (0..<count).map { number in
            let (slot, host) = (number % disks).quotientAndRemainder(dividingBy: hosts)
            return layers[number / disks % layers.count].map { step in
                Self.id(
                    ofDisk: (host + step.host) % hosts * disksPerHost
                        + (slot + step.slot) % disksPerHost)
            }
        }
    }

    /// Passes the metadata of this shape to `body`.
    package func withMetadata(_ body: () -> Void) throws(CellFailure) {
        withExtendedLifetime(try InitialMetadata(self, layout()), body)
    }
}
