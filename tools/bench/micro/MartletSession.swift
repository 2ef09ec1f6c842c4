// A session with the leader of a cell, without the client's caches and threads.

import Base
import ClientSessions
import NIOCore
import Transport
import Wire

/// Only the event loop accesses the fields.
final class MartletSession: LoadSession, LinkOwner, @unchecked Sendable {
    private let ready: EventLoopPromise<Void>
    private var link: Link?
    private var session = SessionID.none
    /// The unanswered requests. A change has the number of its frame.
    private var pending: [RequestNumber: (frame: Frame, done: (Outcome) -> Void)] = [:]
    private var last = RequestNumber(rawValue: 0)
    private var firstIncomplete = RequestNumber(rawValue: 1)

    private init(ready: EventLoopPromise<Void>) { self.ready = ready }

    /// Finds the leader, and returns a function that opens sessions with it.
    static func connector(to target: CellTarget) throws -> Saturation.Connect {
        let leader = try target.masters.first {
            let view = try $0.ask(target.cell, target.keys)
            return view.leader == view.id
        }
        guard let leader else { fail("no master leads") }
        let probe = Dialer(clientOf: target.cell, target.keys)
        defer { probe.shutDown() }
        var way = Way(to: leader.address)
        let version = try probe.connect(to: leader.address).version
        while way.version > version,
            let older = way.next(after: .refused(.version, ""), to: leader.address)
        {
            way = older
        }
        return { [way, credentials = probe.credentials] loop in
            let dialer = Dialer(credentials: credentials, on: loop, counters: TransportCounters())
            let session = MartletSession(ready: loop.makePromise())
            loop.execute { session.link = dialer.dial(way, owner: session) }
            try session.ready.futureResult.wait()
            return session
        }
    }

    func start(
        _ operation: NameOperation, _ name: [UInt8], in directory: UInt64,
        done: @escaping (UInt64) -> Void
    ) {
        let parent = InodeID(rawValue: directory)
        let kind: FileKind = operation == .create ? .file : .directory
        let request =
            operation == .lookup
            ? MetadataRequest(session: session, query: .read(.lookup(parent: parent, name: name)))
            : numbered(.create(Creation(parent: parent, name: name, kind: kind, mode: 0o755)))
        call(request) {
            switch $0 {
            case .entry(let found), .created(let found, _): done(found.inode.rawValue)
            default: fail("\(operation) failed: \($0)")
            }
        }
    }

    private func numbered(_ change: Change) -> MetadataRequest {
        while firstIncomplete <= last, pending[firstIncomplete] == nil {
            firstIncomplete = firstIncomplete.next
        }
        return MetadataRequest(
            session: session, number: last.next, firstIncomplete: firstIncomplete, change: change)
    }

    private func call(_ request: consuming MetadataRequest, done: @escaping (Outcome) -> Void) {
        last = last.next
        let frame = request.frame(request: last.rawValue)
        pending[last] = (frame, done)
        send(frame)
    }

    private func send(_ frame: Frame) {
        guard let link else { return }
        link.send(frame)
        if link.expectFlush() { link.eventLoop.execute { link.flush() } }
    }

    func linkOpened(_ link: Link) {
        call(numbered(.openSession(nonce: .random(in: 1 ... .max), label: "bench"))) {
            guard case .session(let session, _) = $0 else { fail("no session: \($0)") }
            self.session = session
            link.eventLoop.scheduleRepeatedTask(initialDelay: .seconds(8), delay: .seconds(8)) {
                _ in
                self.call(self.numbered(.renewSession)) {
                    guard case .orphans = $0 else { fail("a renewal failed: \($0)") }
                }
            }
            self.ready.succeed()
        }
    }

    func linkReceived(_ frame: Frame, on link: Link) {
        let number = RequestNumber(rawValue: frame.request)
        switch try? MetadataReply(frame) {
        case .outcome(.retry), .outcome(.failed(.busy)):
            guard let request = pending[number]?.frame else { return }
            link.eventLoop.scheduleTask(in: .milliseconds(20)) { self.send(request) }
        case .outcome(let outcome), .annotated(let outcome, _):
            pending.removeValue(forKey: number)?.done(outcome)
        case .notLeader: fail("the master has lost its leadership")
        case let other: fail("unexpected reply: \(String(describing: other))")
        }
    }

    func linkClosed(_ link: Link, because error: TransportError) { fail("\(link.name): \(error)") }
}
