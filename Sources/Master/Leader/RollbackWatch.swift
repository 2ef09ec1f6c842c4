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

    private let elected: LogMark.Position
    /// It ignores the commands of an idle cell, because the witnesses store each new position.
    private var applied: LogMark.Position
    private var sent: (to: [ServerID], at: Instant)?
    /// The leader then serves no files and leaves the archive alone, until a restore.
    private(set) var hasLostEntries = false

    init(_ metadata: MasterState) { (elected, applied) = (metadata.position, metadata.position) }

    mutating func sendMarks(_ cluster: LiveCluster, _ context: inout MasterContext) {
        let waited = sent.map { context.now - $0.at } ?? Self.pause.repetition
        guard waited >= Self.pause.news, let archive = context.metadata.archive.id else { return }
        let servers = cluster.servers.up.prefix(Self.witnesses).filter {
            context.supports(.logMarks, .server($0))
        }
        let hasNews = context.metadata.archive.changed > applied.slot
        guard !servers.isEmpty, hasNews || servers != sent?.to || waited >= Self.pause.repetition
        else { return }
        if hasNews { applied = context.metadata.position }
        let mark = LogMark(archive: archive, elected: elected, applied: applied)
        for server in servers { context.send(.server(server), mark.frame()) }
        sent = (servers, context.now)
    }

    mutating func receive(_ lost: LogMark, _ context: inout MasterContext) {
        guard lost.archive == context.metadata.archive.id, !hasLostEntries else { return }
        hasLostEntries = true
        context.report(
            "the masters have lost entries up to slot \(lost.applied.slot), so one of them runs "
                + "on an old image; no files are served; see martlet health", isAlarm: true)
    }
}

extension MasterState {
    fileprivate var position: LogMark.Position { LogMark.Position(slot: applied, time: time) }
}
