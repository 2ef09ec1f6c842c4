// The snapshots of a volume.

package import Base
package import MartletKit
package import VolumeTools
package import Wire

package struct SnapshotReport: Report {
    private let volume: VolumeStatus
    private let snapshots: [VolumeSnapshot]

    package init(_ snapshots: [VolumeSnapshot], of volume: VolumeStatus) {
        (self.snapshots, self.volume) = (snapshots, volume)
    }
    package init(_ path: RemotePath, _ service: VolumeService) throws(MartletError) {
        let volume = try service.volume(at: path)
        self.init(try service.snapshots(of: volume), of: volume)
    }

    package func text(_ show: NameStyle) -> String {
        guard !snapshots.isEmpty else { return "no snapshots" }
        return table(
            [["NAME", "TAKEN", "KIND", "SIZE", "FILES", "HOLDS", "LOCKED UNTIL"]]
                + snapshots.map {
                    [
                        show($0.name), Amounts.local($0.taken), "\($0.kind)",
                        Amounts.human($0.usage.bytes), "\($0.usage.files)",
                        $0.holds.isEmpty ? "-" : $0.holds.map(show).joined(separator: ", "),
                        $0.lockedUntil.map { Amounts.local($0) } ?? "-",
                    ]
                })
    }

    package var json: JSON {
        let directory = volume.path.appending(volume.snapshotDirectory)
        let rows = snapshots.map {
            JSON([
                "id": $0.name, "time": Amounts.time($0.taken), "kind": "\($0.kind)",
                "identity": String($0.identity, radix: 16), "bytes": $0.usage.bytes,
                "files": $0.usage.files, "holds": $0.holds,
                "locked_until": $0.lockedUntil.map { Amounts.time($0) },
                "path": directory.appending(Array($0.name.utf8)).name,
            ])
        }
        return JSON(["schema": 1, "volume": volume.path.name, "snapshots": rows])
    }
}
