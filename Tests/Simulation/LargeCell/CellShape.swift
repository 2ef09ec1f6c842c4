// The size of a modelled cell, the identities of its disks, and its initial state.

import Base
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
    }
    package var disks: Int { hosts * disksPerHost }
    /// The bytes of one replica of every set.
    package var bytes: UInt64 { UInt64(sets) * Limits.setStored }
    /// The disks start 70 % full.
    var diskCapacity: UInt64 { bytes * UInt64(Self.goal) / UInt64(disks) / 7 * 10 }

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

    /// The first configuration of every set. Each layer of `disks` sets uses every disk three
    /// times, once as the primary, and puts the members of a set on different hosts. The layers
    /// repeat, so that a disk is in as many copysets as the placement policy allows.
    func layout() -> [SetConfiguration] {
        var random = SeededRandom(seed: 1)
        let layers = (0..<Self.copysetsPerDisk / Self.goal).map { _ in
            let hostSteps = [0] + (1..<hosts).shuffled(using: &random).prefix(Self.goal - 1)
            return hostSteps.map { (host: $0, slot: random.below(disksPerHost)) }
        }
        var sets: [SetConfiguration] = []
        sets.reserveCapacity(self.sets)
        while sets.count < self.sets {
            let steps = layers[sets.count / disks % layers.count]
            for disk in 0..<min(disks, self.sets - sets.count) {
                let (slot, host) = disk.quotientAndRemainder(dividingBy: hosts)
                let members = steps.map { step in
                    Self.id(
                        ofDisk: (host + step.host) % hosts * disksPerHost
                            + (slot + step.slot) % disksPerHost)
                }
                sets.append(
                    SetConfiguration(
                        set: SetID(rawValue: UInt64(sets.count + 1)), epoch: Epoch.none.next,
                        primary: members[0], members: members.sorted(), minMembers: 2))
            }
        }
        return sets
    }
}
