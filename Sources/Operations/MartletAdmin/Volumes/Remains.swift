// What is left of a destroyed volume, and until when.

package import Base
import MartletKit
import Wire

package struct Remains: Report {
    /// An enclosing volume with snapshots that contain the destroyed one.
    struct Keeper {
        let path: String
        let snapshots: [VolumeSnapshot]
        /// When the schedule will have expired the last of them; nil if one needs a command.
        let expiry: Timestamp?

        init(_ status: VolumeStatus, _ snapshots: [VolumeSnapshot]) {
            (path, self.snapshots) = (status.path.name, snapshots)
            let ends = snapshots.map { snapshot -> Timestamp? in
                guard VolumeSnapshot.Kind.scheduled.contains(snapshot.kind), snapshot.holds.isEmpty
                else { return nil }
                let kind = snapshot.kind
                let periods = max(1, status.volume.schedule.kept[kind])
                let surplus = (0..<periods).reduce(snapshot.taken) { time, _ in
                    kind.nextPeriod(after: time)
                }
                return max(surplus, snapshot.lockedUntil.map(kind.nextPeriod(after:)) ?? surplus)
            }
            expiry = ends.contains(nil) ? nil : ends.compactMap(\.self).max()
        }
    }

    private let path: String
    var keepers: [Keeper] = []
    /// The removed files that clients still have open.
    var openFiles: UInt64 = 0

    init(of volume: VolumeStatus) { path = volume.path.name }

    package func text(_ show: NameStyle) -> String {
        var lines = ["destroyed \(show(path))"]
        for keeper in keepers {
            let names = abridged(keeper.snapshots.map { show($0.name) })
            let end =
                keeper.expiry.map { "The schedule expires the last one at \(Amounts.local($0))" }
                ?? "They stay until martlet snapshot remove removes them"
            lines.append(
                "Its files remain readable in \(counted(keeper.snapshots.count, "snapshot")) of "
                    + "\(show(keeper.path)) (\(names)). \(end).")
        }
        if openFiles > 0 {
            lines.append(
                "Clients still have \(counted(openFiles, "file")) open, whose data stays until "
                    + "they close them (martlet client list).")
        }
        let rest = lines.count > 1 ? "the rest of its data" : "its data"
        return
            (lines + [
                "The chunk servers that are up have deleted \(rest), except what clones and copies "
                    + "share. The disks overwrite those blocks when they reuse the space."
            ]).joined(separator: "\n")
    }

    package var json: JSON {
        let kept = keepers.map {
            JSON([
                "volume": $0.path, "snapshots": $0.snapshots.map(\.name),
                "expires": $0.expiry.map(Amounts.time),
            ])
        }
        return JSON([
            "schema": 1, "volume": path, "destroyed": true, "kept_by": kept,
            "open_files": openFiles,
        ])
    }
}
