// The latest report of each client, and the space reservations that follow from the reports (K18).
//
// This state is not replicated. A new leader rebuilds it from the next reports.

import Base
import Placement
import Wire

struct ClientReports: Sendable {
    /// The assumed worst case: one disk receives this multiple of the average reserved bytes.
    private static let skew: UInt64 = 16
    private static let largestReservation: UInt64 = 256 << 20

    private var reports: [SessionID: ClientReport] = [:]
    private var reservedBytes: UInt64 = 0
    /// The disks that are too full for reservations, and those of them that are too full for any
    /// buffered write. They are cached for one chunk server heartbeat.
    private var excluded: (disks: [DiskID], nearlyFull: [DiskID], at: Instant)?

    subscript(session: SessionID) -> ClientReport? { reports[session] }

    /// The sessions that have reported, in ascending order.
    var sessions: [SessionID] { reports.keys.sorted() }

    /// The servers that must not be the primary of the session's new chunks.
    func unreachable(from session: SessionID) -> Set<ServerID> {
        Set(reports[session]?.unreachable ?? [])
    }

    mutating func remove(_ session: SessionID) {
        reservedBytes -= reports.removeValue(forKey: session)?.wantedBytes ?? 0
    }

    mutating func record(_ report: ClientReport, of session: SessionID) {
        remove(session)
        var report = report
        report.wantedBytes = min(report.wantedBytes, Self.largestReservation)
        reports[session] = report
        reservedBytes += report.wantedBytes
    }

    /// Grants the session's space reservation. A disk is excluded unless it has room for its share
    /// of all reservations, plus `headroom` for the writes of other clients. A large disk
    /// also needs 1 % free, but is nearly full (K52) only without that room.
    mutating func reserve(
        to session: SessionID, on disks: [ClusterView.Disk], headroom: UInt64, now: Instant
    ) -> SpaceReservation {
        guard let bytes = reports[session]?.wantedBytes, bytes > 0, !disks.isEmpty else {
            return SpaceReservation()
        }
        if excluded.map({ now - $0.at >= Limits.serverHeartbeat }) ?? true {
            let share = min(reservedBytes, reservedBytes * Self.skew / UInt64(disks.count))
            let short = disks.filter { $0.free < share + max(headroom, $0.capacity / 100) }
            let nearlyFull = short.filter { $0.free < share + headroom }
            excluded = (short.map(\.id), nearlyFull.map(\.id), now)
        }
        let short = excluded?.disks ?? []
        let isGranted = short.count < min(disks.count, SpaceReservation.diskCount)
        var space = isGranted ? SpaceReservation(bytes: bytes, excludedDisks: short) : .init()
        if reports[session]?.writesBack != nil, let nearlyFull = excluded?.nearlyFull {
            space.nearlyFullDisks = Array(nearlyFull.prefix(SpaceReservation.diskCount))
        }
        return space
    }
}
