// Learns from the chunk servers whether the masters have lost chosen entries (M22). That can happen
// when a master is restored from an old image, and forms a majority with one that lags.

import Base
import MasterState
import Supervisor
import Wire

struct RollbackWatch: Sendable {
    /// The witnesses are the running disks with the lowest identifiers, which are random.
    private static let witnesses = 16
    /// The pause before a mark with news, and before the repetition of one.
    private static let pause = (news: Interval.milliseconds(500), repetition: Interval.seconds(10))

    /// It ignores the commands of an idle cell, because the witnesses store each new position.
    private var applied: (slot: Slot, time: Timestamp)
    private var sent: (to: [ServerID], at: Instant)?
    /// The leader then serves no files, and leaves the sets and the archive alone until a restore.
    private(set) var hasLostEntries = false

    init(_ metadata: MasterState) { applied = (metadata.applied, metadata.time) }

    mutating func sendMarks(_ cluster: LiveCluster, _ context: inout MasterContext) {
        let waited = sent.map { context.now - $0.at } ?? Self.pause.repetition
        guard waited >= Self.pause.news, !hasLostEntries, let archive = context.metadata.archive.id
        else { return }
        // A new mark replaces the server's last one, which its report must have brought first.
        let servers = cluster.servers.up.prefix(Self.witnesses).filter {
            context.isConnected(.server($0)) && cluster.servers.hasReported($0)
        }
        let hasNews = context.metadata.archive.changed > applied.slot
        guard !servers.isEmpty, hasNews || servers != sent?.to || waited >= Self.pause.repetition
        else { return }
        if hasNews { applied = (context.metadata.applied, context.metadata.time) }
        let mark = LogMark(archive: archive, slot: applied.slot, time: applied.time)
        for server in servers { context.send(.server(server), mark.frame()) }
        sent = (servers, context.now)
    }

    mutating func receive(_ mark: LogMark, _ context: inout MasterContext) {
        guard mark.archive == context.metadata.archive.id, !hasLostEntries,
            context.metadata.elections.contradicts(slot: mark.slot, time: mark.time)
        else { return }
        hasLostEntries = true
        context.report(
            "the masters have lost entries up to slot \(mark.slot), so one of them runs "
                + "on an old image; no files are served; see martlet health", isAlarm: true)
    }
}
