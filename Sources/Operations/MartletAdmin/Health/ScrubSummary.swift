// The scrub state of every disk.

package import Base
import MartletKit
package import Wire

package struct ScrubSummary: PlainReport {
    private let disks: [(ServerStatus, DiskReport)]

    package init(_ status: CellStatus) {
        disks = CellOverview.sorted(status.servers).flatMap { server in
            server.disks.map { (server, $0) }
        }
    }

    private func state(_ server: ServerStatus, _ scrub: ScrubReport) -> String {
        if !server.isUp { return "down" }
        if scrub.progress.order.isPaused { return "paused" }
        if scrub.progress.isComparing { return "comparing" }
        return scrub.progress.isRunning ? "running" : "waiting"
    }

    private func percent(_ disk: DiskReport) -> Double {
        let progress = disk.scrub.progress
        guard progress.isRunning else { return progress.passes > 0 ? 100 : 0 }
        return min(100, Double(progress.verified) * 100 / Double(max(1, disk.stored)))
    }

    /// All data was written or verified after this time; nil if unknown.
    private var oldest: Timestamp? {
        let times = disks.map(\.1.scrub.progress.since)
        return times.contains(.zero) ? nil : times.min()
    }

    private func time(_ time: Timestamp) -> String {
        time == .zero ? "never" : Amounts.time(time)
    }

    package var text: String {
        var rows = [
            [
                "CHUNK SERVER", "STATE", "DONE", "RATE", "VERIFIED SINCE", "FOUND", "REPAIRED",
                "DAMAGED", "DISPUTED",
            ]
        ]
        for (server, disk) in disks {
            let progress = disk.scrub.progress
            rows.append([
                server.name, state(server, disk.scrub),
                Amounts.decimal(percent(disk), places: 1) + " %",
                Amounts.human(disk.scrub.bytesPerSecond) + "/s", time(progress.since),
                "\(progress.found + progress.met)", "\(progress.repaired)",
                "\(disk.scrub.damaged)", "\(disk.scrub.disputed)",
            ])
        }
        let since = oldest.map { "after " + time($0) } ?? "at an unknown time"
        return table(rows) + "\n\nall stored data was written or verified \(since)"
    }

    package var json: JSON {
        func time(_ time: Timestamp) -> String? { time == .zero ? nil : Amounts.time(time) }
        func sum(_ value: (DiskReport) -> UInt64) -> UInt64 {
            disks.reduce(0) { $0 + value($1.1) }
        }
        let list = disks.map { server, disk in
            let progress = disk.scrub.progress
            return JSON([
                "id": "\(disk.disk)", "chunkserver": server.name,
                "state": state(server, disk.scrub), "percent": percent(disk),
                "verified": progress.verified, "stored": disk.stored,
                "bytes_per_second": disk.scrub.bytesPerSecond, "passes": progress.passes,
                "began": time(progress.began), "verified_since": time(progress.since),
                "run": progress.order.run, "found": progress.found, "met": progress.met,
                "repaired": progress.repaired, "damaged": disk.scrub.damaged,
                "differed": progress.differed, "disputed": disk.scrub.disputed,
            ])
        }
        return JSON([
            "schema": 1, "verified_since": time(oldest ?? .zero),
            "found": sum(\.scrub.progress.found), "met": sum(\.scrub.progress.met),
            "repaired": sum(\.scrub.progress.repaired), "damaged": sum(\.scrub.damaged),
            "differed": sum(\.scrub.progress.differed), "disputed": sum(\.scrub.disputed),
            "disks": list,
        ])
    }
}
