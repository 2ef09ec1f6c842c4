// A client of a modelled cell. It finds the leader and retries as `MasterSession` does, renews its
// session and polls for recalls. Its own workload is one empty file per second.

import Base
import Node
import Wire

final class ModelClient: CellEndpoint {
    private struct Call {
        let request: MetadataRequest
        let completion: (MetadataReply) -> Void
    }
    static let workPause = Interval.seconds(1)
    private static let electionPause = Interval.milliseconds(50)

    private let number: UInt64
    private unowned let network: CellNetwork
    private var target = MasterID(rawValue: 1)
    /// The attempts without a reply, by request identifier.
    private var calls: [UInt64: Call] = [:]
    private var lastAttempt: UInt64 = 0
    private(set) var session = SessionID.none
    private var lastChange = RequestNumber(rawValue: 0)
    private var incomplete: [RequestNumber] = []
    private var directory: InodeID?
    private var isStopping = false
    private(set) var isUp = true

    init(number: UInt64, key: UInt64 = 0, on network: CellNetwork) {
        self.number = number
        self.network = network
        network.attach(self, as: peer, key: key)
    }

    private var peer: Peer { .client(ConnectionID(rawValue: number)) }
    /// It has a session and a directory.
    var isWorking: Bool { directory != nil }

    // MARK: Workload

    func start() {
        openSession { self.makeDirectory(in: .root, self.work) }
    }

    func openSession(
        then: @escaping () -> Void, onRecall: @escaping (VolumeRecall) -> Void = { _ in }
    ) {
        change(.openSession(nonce: 1 + number, label: "client \(number)")) { [self] outcome in
            guard case .session(let id, _) = outcome else { return fail("open a session", outcome) }
            session = id
            renew()
            poll(leader: 0, onRecall)
            then()
        }
    }

    /// Creates the directory in which this client works.
    func makeDirectory(in parent: InodeID, _ then: @escaping (InodeID) -> Void) {
        create(.directory, in: parent, "client-\(number)") { [self] inode, _ in
            directory = inode
            then(inode)
        }
    }

    func createFile(in parent: InodeID, _ then: @escaping (Layout) -> Void) {
        let began = network.now
        create(.file, in: parent, "file-\(lastChange)") { [self] _, layout in
            network.meter.addWait(network.now - began)
            then(layout)
        }
    }

    func stop() {
        change(.closeSession) { _ in }
        isStopping = true
    }

    private func renew() {
        network.after(Limits.sessionRenewal) { [self] in
            if !isStopping { change(.renewSession) { _ in self.renew() } }
        }
    }

    private func poll(leader: UInt64, _ onRecall: @escaping (VolumeRecall) -> Void) {
        ask(.session(.wanted(Backlog(), leader: leader))) { [self] reply in
            guard !isStopping else { return }
            if case .wanted(_, _, let leader) = reply { return poll(leader: leader, onRecall) }
            if case .volume(.recalls(let recalls)) = reply {
                for recall in recalls { onRecall(recall) }
            }
            poll(leader: leader, onRecall)
        }
    }

    private func work(in directory: InodeID) {
        network.after(Self.workPause) { [self] in
            if !isStopping { createFile(in: directory) { _ in self.work(in: directory) } }
        }
    }

    private func create(
        _ kind: FileKind, in parent: InodeID, _ name: String,
        _ then: @escaping (InodeID, Layout) -> Void
    ) {
        let creation = Creation(parent: parent, name: Array(name.utf8), kind: kind, mode: 0o755)
        change(.create(creation)) { [self] outcome in
            guard case .created(let attributes, let layout) = outcome else {
                return fail("create", outcome)
            }
            then(attributes.inode, layout)
        }
    }

    func fail(_ action: String, _ answer: some Sendable) {
        network.meter.fail("client \(number) cannot \(action): \(answer)")
    }

    // MARK: Requests

    func ask(_ query: MetadataQuery, _ completion: @escaping (MetadataReply) -> Void) {
        send(Call(request: MetadataRequest(session: session, query: query), completion: completion))
    }

    func change(_ change: Change, _ completion: @escaping (Outcome) -> Void) {
        lastChange = lastChange.next
        let number = lastChange
        incomplete.append(number)
        let request = MetadataRequest(
            session: session, number: number, firstIncomplete: incomplete[0], change: change)
        send(
            Call(request: request) { [unowned self] reply in
                incomplete.removeAll { $0 == number }
                guard case .outcome(let outcome) = reply else { return fail("\(change)", reply) }
                completion(outcome)
            })
    }

    private func send(_ call: Call) {
        guard isUp else { return }
        lastAttempt += 1
        let (attempt, master) = (lastAttempt, target)
        calls[attempt] = call
        network.send(call.request.frame(request: attempt), from: peer, to: .master(master))
        network.after(Limits.requestTimeout) { [self] in
            guard let call = calls.removeValue(forKey: attempt) else { return }
            turn(from: master, to: nil)
            send(call)
        }
    }

    private func turn(from master: MasterID, to leader: MasterID?) {
        guard master == target else { return }
        target = leader ?? CellShape.master(after: master)
    }

    private func retry(_ call: Call, after pause: Interval) {
        network.after(pause) { self.send(call) }
    }

    func receive(_ frame: Frame, from peer: Peer) {
        guard case .master(let master) = peer, let call = calls.removeValue(forKey: frame.request)
        else { return }
        guard let reply = try? MetadataReply(frame) else {
            return network.meter.fail("client \(number) cannot decode a reply")
        }
        switch reply {
        case .notLeader(let leader, _):
            turn(from: master, to: leader)
            retry(call, after: leader == nil ? Self.electionPause : Limits.retryFirst)
        case .outcome(.retry), .outcome(.failed(.busy)): retry(call, after: Self.electionPause)
        case .outcome(.sessionDead):
            if !isStopping { network.meter.addLostSession() }
            abandon()
        case .permitted(_, let reply): call.completion(reply.plain)
        default: call.completion(reply.plain)
        }
    }

    /// Drops the pending calls, whose completions refer to this client.
    func abandon() { (isUp, calls) = (false, [:]) }

    func lose(_ peer: Peer) {
        guard peer == .master(target) else { return }
        turn(from: target, to: nil)
        let lost = calls.sorted { $0.key < $1.key }
        calls = [:]
        for (_, call) in lost { retry(call, after: Limits.retryFirst) }
    }
}
