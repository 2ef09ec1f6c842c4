// Sends this client's reports to the leader and holds the latest space reservation (K18).

import Base
package import ClientMetadata
import ClientPure
package import ClientSessions
import Logging
import Platform
import Wire

package final class Reporter: Sendable {
    private struct State {
        var reservedBytes: UInt64 = 0
        var excludedDisks: Set<DiskID> = []
        var nearlyFullDisks: Set<DiskID> = []
        var expiry = Instant.zero
        /// The start of the present demand, until a reply to it has arrived.
        var awaitedSince: Instant?
        /// The client requests a reservation until then.
        var demandEnd = Instant.zero
        var isWoken = false
    }

    private static let interval = SpaceReservation.term / 4
    /// The interval of unchanged reports, and of requests for replica sets.
    private static let idleInterval = Interval.seconds(5)
    private static let demandTime = Interval.seconds(30)

    private let metadata: MetadataClient
    private let data: DataPath
    private let connector: any ServerConnector
    private let isMount: Bool
    private let state = Monitor(State())
    private let ending = Cancellation()

    package init(
        metadata: MetadataClient, data: DataPath, connector: any ServerConnector, isMount: Bool
    ) {
        self.metadata = metadata
        self.data = data
        self.connector = connector
        self.isMount = isMount
    }

    package var reachesAllServers: Bool { data.pool.reachability.unreachable.isEmpty }

    /// Requests a reservation, because a file is being written.
    package func demandSpace() {
        let now = BootClock.now()
        let wasIdle = state.withLock { exchange(&$0.demandEnd, with: now + Self.demandTime) <= now }
        if wasIdle { state.update { ($0.isWoken, $0.awaitedSince) = (true, now) } }
    }

    /// Whether a full disk may refuse a write at this offset (K52). The first write after a pause
    /// waits briefly for the leader's reply.
    package func isNearlyFull(_ node: OpenInode, at offset: UInt64) -> Bool {
        demandSpace()
        if let since = state.withLock({ $0.awaitedSince }) {
            let rest = since + MasterSession.briefTimeout - BootClock.now()
            if rest > .zero { state.wait(atMost: rest) { $0.awaitedSince == nil ? () : nil } }
        }
        // The leader learns of a full disk later than its writers.
        if data.queues.space.hasRefusal(within: SpaceReservation.term) { return true }
        let disks = state.withLock { $0.nearlyFullDisks }
        return !disks.isEmpty && !avoids(disks, FileBlock(at: offset).chunk, of: node)
    }

    /// Whether the reservation covers all buffered data and the disks that this file is written to.
    package func covers(_ node: OpenInode) -> Bool {
        let reservation = state.withLock { $0 }
        guard BootClock.now() < reservation.expiry, data.budget.used <= reservation.reservedBytes
        else {
            return false
        }
        if reservation.excludedDisks.isEmpty { return true }
        return node.size <= Limits.chunk
            && avoids(reservation.excludedDisks, 0, of: node)
    }

    /// Whether a chunk is known to have no replica on these disks.
    private func avoids(_ disks: Set<DiskID>, _ index: UInt32, of node: OpenInode) -> Bool {
        guard case .at(let chunk) = node.inspect({ $0.map.place(of: index) }),
            let view = data.routes.view(of: chunk.set)
        else { return false }
        return disks.isDisjoint(with: view.configuration.members)
    }

    /// Reports until `close`. Runs on its own thread.
    package func run() {
        var last = ClientReport()
        var lastSession = SessionID.none
        var refreshedAt = Instant.zero
        while !ending.isCancelled {
            data.pool.reachability.probe()
            var report = makeReport()
            let now = BootClock.now()
            if let session = metadata.masters.liveSession {
                if isMount, session.isUpgraded { report.writesBack = metadata.writesBack }
                let isDue =
                    report != last || session.id != lastSession
                    || now - refreshedAt >= Self.idleInterval
                (last, lastSession) = (report, session.id)
                if isDue { refreshedAt = now }
                report.wantsSets = isDue && metadata.hasJournal
                if isDue || report.wantedBytes > 0 || !report.blockedSets.isEmpty {
                    send(report, session)
                }
            }
            trimRecordNumbers()
            state.wait(atMost: Self.interval, polling: false) {
                exchange(&$0.isWoken, with: false) ? () : nil
            }
        }
    }

    /// Bounds the table of record numbers. Some of them may still be on their way to the masters.
    private func trimRecordNumbers() {
        guard data.routes.numbers({ $0.isFull }) else { return }
        let deadline = Deadline(at: BootClock.now() + Self.interval, cancellation: ending)
        // After a failure, the next round tries again.
        guard (try? metadata.commitJournal(.all, deadline)) != nil else { return }
        data.routes.numbers { $0.forgetOldest() }
    }

    package func close() {
        ending.cancel()
        state.update { $0.isWoken = true }
    }

    private func makeReport() -> ClientReport {
        let unreachable = data.pool.reachability.unreachable
        let blocked = (unreachable.isEmpty ? [] : data.queues.busySets).filter { set in
            let primary = data.routes.view(of: set).flatMap(SetRoutes.primary(of:))
            return primary.map { unreachable.contains($0.server) } ?? false
        }
        // The library, the commands and the gateway return a failed write to their caller instead.
        let lost = isMount ? data.losses.summary : (count: 0, paths: [])
        let isWriting = state.withLock { $0.demandEnd } > BootClock.now()
        return ClientReport(
            unreachable: unreachable.sorted(),
            blockedSets: Array(blocked.prefix(ClientReport.listLength)),
            lostFiles: UInt32(clamping: lost.count), lostPaths: lost.paths,
            keyFingerprints: connector.keyFingerprints,
            wantedBytes: isWriting ? UInt64(data.budget.bound) : 0)
    }

    private func send(_ report: ClientReport, _ session: ClientSession) {
        let expiry = BootClock.now() + SpaceReservation.term
        do throws(FileError) {
            let deadline = Deadline(at: expiry, cancellation: ending)
            let reservation = try metadata.report(report, in: session, deadline)
            state.update { state in
                if report.wantedBytes > 0 { state.awaitedSince = nil }
                state.nearlyFullDisks = Set(reservation.nearlyFullDisks)
                state.reservedBytes = reservation.bytes
                state.excludedDisks = Set(reservation.excludedDisks)
                state.expiry = expiry
            }
        } catch {
            // Without a reservation, `close` waits for the data.
            clientLog.debug("the leader did not accept the client report: \(error)")
        }
    }
}
