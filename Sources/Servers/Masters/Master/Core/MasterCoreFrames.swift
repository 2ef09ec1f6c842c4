// Decodes incoming frames and dispatches them. A follower redirects requests and reports.

import Base
import Consensus
import MasterState
import Node
import Supervisor
import Wire

extension MasterCore {
    mutating func receive(_ frame: Frame, from peer: Peer) {
        do throws(DecodeError) { try dispatch(frame, from: peer) } catch {
            context.report("ignoring an invalid \(frame.kind) frame from \(peer): \(error)")
            guard frame.kind == .metadataRequest else { return }
            context.reply(.failed(.invalid), to: ReplyAddress(peer: peer, request: frame.request))
        }
    }

    private mutating func dispatch(_ frame: Frame, from peer: Peer) throws(DecodeError) {
        switch (frame.kind, peer) {
        case (.paxos, .master(context.id)): local.roster.reportDuplicate(&context)
        case (.paxos, .master(let master)):
            var reader = ByteReader(frame.head)
            let message = try PaxosMessage(from: &reader)
            try reader.finish()
            stepPaxos(.message(from: master, message))
        case (.metadataRequest, _):
            receive(try local.clients.accept(frame, from: peer), bytes: frame.head.count)
        case (.report, .server(let server)): try receiveReport(frame, from: server)
        case (.checkpoint, .master(let master)):
            local.checkpoints.receive(
                try CheckpointMessage(frame), from: master, &local.log, &context)
        case (.relayRequest, .client(let connection)):
            let host = local.host(of: connection) ?? ""
            if !local.clients.forward(frame, of: connection, at: host, to: otherLeader, &context) {
                redirect(ReplyAddress(peer: peer, request: frame.request))
            }
        case (.relayed, .master(let master)):
            for event in try local.clients.unwrap(frame, from: master, &context) { handle(event) }
        case (.faultNotice, .master(let master)):
            if otherLeader == master { context.adopt(try FaultNotice(frame)) }
        case (.pathProbe, _):
            try local.reach.receiveProbe(frame, from: peer, leader: otherLeader, &context)
        case (.hostReport, .master(let master)): clocks.note(try HostReport(frame).wall, of: master)
        case (.linkProbe, .server(let server)), (.volumeReceipt, .server(let server)),
            (.partialReceipt, .server(let server)),
            (.writeReply, .server(let server)), (.probeReply, .server(let server)),
            (.keyListRequest, .server(let server)):
            try leader?.receive(frame, from: server, context)
        default: context.report("ignoring an unexpected \(frame.kind) frame from \(peer)")
        }
    }

    private var leaderHint: MasterID? {
        @inline(never) get { local.log.paxos?.leaderHint(now: context.now) }
    }
    /// The leader, if it is another master.
    private var otherLeader: MasterID? {
        @inline(never) get { leaderHint.flatMap { [id = context.id] in $0 == id ? nil : $0 } }
    }

    private mutating func redirect(_ address: ReplyAddress) {
        context.reply(.notLeader(leaderHint, local.masters), to: address)
    }

    /// Answers a request about the masters themselves, and passes any other to the leader.
    private mutating func receive(_ request: ClientRequest, bytes: Int) {
        let (address, hasCellKey) = (request.address, request.address.key == 0)
        switch request.message.body {
        case .query(.read(.masters)):
            context.reply(.masters(local.view(now: context.now)), to: address)
        case .query(.admin(.cell(.master))):
            context.reply(.cell(.master(local.view(now: context.now))), to: address)
        case _ where !isLeading: redirect(address)
        // The leader's first command raises the format of an older log.
        case _ where !context.metadata.rules.includes(format: Release.previous.format):
            context.reply(.retry, to: address)
        case .query(.admin(.order(let change))) where hasCellKey:
            context.report("an operator asked to \(change)")
            order(change, from: address)
        case .query(.admin(.checkpoint(let slot))) where hasCellKey:
            local.checkpoints.offer(covering: slot, to: address, &context)
        case .query(.admin(.part(let mark, let part, let offset))) where hasCellKey:
            let page = CheckpointPage(
                receiver: .client(address), mark: mark, part: part, offset: offset)
            local.checkpoints.serve(page, &local.log, &context)
        case .change where bytes > RequestPipeline.changeBytes:
            context.reply(.failed(.listTooLong), to: address)
        default:
            local.checkpoints.pace.noteWork(bytes: bytes, now: context.now)
            leader?.admit(request, local, &context)
        }
    }

    private mutating func receiveReport(_ frame: Frame, from server: ServerID) throws(DecodeError) {
        let report = try ServerReport(onArrivalOf: frame)
        guard report.server == server else {
            return context.report(
                "ignoring a report from chunk server \(server), because it names server "
                    + "\(report.server) as its sender", isAlarm: true)
        }
        local.reach.noteReport(of: server, at: report.address, leader: otherLeader, &context)
        if let mark = report.mark { leader?.rollback.receive(mark, &context) }
        leader?.supervisor.receive(report, in: frame, &context)
        guard !isLeading else { return }
        let redirection = ServerOrders(
            isLeader: false, leader: leaderHint, wantsAllSets: false, configurations: [], drops: [],
            cuts: [], masters: local.masters)
        context.send(.server(server), redirection.frame(request: frame.request))
    }

    // MARK: Servers that cannot reach the leader (C25)

    private var servers: ServerMonitor? { leader?.supervisor.cluster.servers }

    /// Continues the reachability survey. Transfers the leadership if more chunk servers can reach
    /// another master.
    mutating func surveyReach() {
        for (follower, reason) in local.reach.advanceSurvey(of: servers?.up ?? [], &context)
        where transferLeadership(to: follower) {
            context.report(reason, isAlarm: true)
        }
    }

    /// Starts a leadership transfer. Returns false if the follower lags or a transfer is running.
    private mutating func transferLeadership(to follower: MasterID) -> Bool {
        guard local.log.acceptsEntry() else { return false }
        order(.transfer(follower))
        guard !local.log.acceptsEntry() else { return false }
        context.report("this master transfers the leadership to master \(follower)")
        return true
    }
}
