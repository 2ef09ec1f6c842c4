// The route /ready of a chunk server process. It covers all disks that have not failed.
//
// Invariants:
//  1. One thread asks the leader, at most twice a second, and only while a request waits.
//  2. A server that was ready stays so without a query, until a disk loses contact with the leader.

import Base
import ChunkServer
import Client
import ClientSessions
import MartletAdmin
import MartletKit
import Node
import Platform
import Transport

final class ReadinessCheck: Sendable {
    private typealias Reply = @Sendable (WebReply) -> Void
    private struct State {
        var waiting: [Reply] = []
        /// The `Standing.changes` of the disks when they were found ready.
        var verified: [UInt64]?
    }
    private static let waitingLimit = 64
    private static let timeout = Interval.seconds(4)
    private static let pause = Interval.milliseconds(500)

    private let disks: DiskLoops
    private let target: CellTarget
    private let state = Locked(State())
    private let checks = JobQueue<Void>()

    /// The thread lasts as long as the process.
    init(of disks: DiskLoops, in target: CellTarget) {
        (self.disks, self.target) = (disks, target)
        NamedThread.detach("readiness") { [self] in
            while checks.take() != nil {
                let replies = state.withLock { exchange(&$0.waiting, with: []) }
                let result = check().reply
                for reply in replies { reply(result) }
                BootClock.sleep(Self.pause)
            }
        }
    }

    /// Runs on an event loop, so it must not block.
    func answer(_ reply: @escaping @Sendable (WebReply) -> Void) {
        let known = localResult(disks.running.servers.map(\.standing))
        let result = state.withLock { state -> Readiness? in
            if let known { return known }
            guard state.waiting.count < Self.waitingLimit else {
                return .waiting(for: "the leader to answer earlier requests")
            }
            if state.waiting.isEmpty { checks.add(()) }
            state.waiting.append(reply)
            return nil
        }
        if let result { reply(result.reply) }
    }

    /// Nil if only the leader can tell.
    private func localResult(_ standings: [ChunkServer.Standing]) -> Readiness? {
        guard !standings.isEmpty, disks.running.isComplete,
            !standings.contains(where: { $0.contact == .recovering })
        else { return .waiting(for: "the disks to replay their logs") }
        guard standings.allSatisfy({ $0.contact == .reporting }) else {
            return .waiting(for: "a leading master to answer this server")
        }
        return state.withLock { $0.verified } == standings.map(\.changes) ? .ready : nil
    }

    private func check() -> Readiness {
        let servers = disks.running.servers
        let standings = servers.map(\.standing)
        if let known = localResult(standings) { return known }
        let rejoin = RejoinCheck(
            recovered: Dictionary(
                uniqueKeysWithValues: zip(servers.map(\.id), standings.map(\.recoveredEpochs))))
        do throws(MartletError) {
            let options = ClientOptions(
                label: "readiness check", cacheBytes: 1 << 20, deadline: Self.timeout)
            let admin = try Admin(connectingTo: target, options)
            defer { admin.close() }
            let cell = try admin.overview(with: [])
            let wasReady = state.withLock { $0.verified?.count } == servers.count
            let cause =
                wasReady
                ? try rejoin.obstacleAfterOutage(in: cell, admin)
                : try rejoin.obstacle(in: cell, admin)
            if let cause { return .waiting(for: cause) }
        } catch {
            return .waiting(for: "the leader to list this server's sets: \(error.message)")
        }
        state.withLock { $0.verified = standings.map(\.changes) }
        return .ready
    }
}
