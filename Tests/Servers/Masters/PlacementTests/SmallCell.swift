// A view of a cell with small disks, for tests of placement and balancing.

import Base
import Placement

private func disk(_ number: Int) -> DiskID { DiskID(rawValue: UInt64(number)) }
private func server(_ number: Int) -> ServerID { ServerID(rawValue: UInt64(number)) }

/// One server with a 300 MiB disk per element of `used` (in MiB). A set's first member is primary.
func smallCell(
    used: [UInt64], hosts: [String]? = nil, sets: [[Int]] = [], broken: [(Int, Int)] = []
) -> ClusterView {
    var view = ClusterView(
        servers: used.indices.map {
            ClusterView.Server(id: server($0), host: hosts?[$0] ?? "h\($0)", rack: "", isUp: true)
        },
        disks: used.indices.map {
            ClusterView.Disk(
                id: disk($0), server: server($0), capacity: 300 << 20, used: used[$0] << 20)
        },
        sets: sets.indices.map {
            ClusterView.OpenSet(
                set: SetID(rawValue: UInt64($0)), members: sets[$0].map(disk),
                primary: disk(sets[$0][0]), stored: 0, recentBytes: 0)
        })
    view.links = LinkMap(broken: broken.map { (server($0.0), server($0.1)) })
    return view
}
