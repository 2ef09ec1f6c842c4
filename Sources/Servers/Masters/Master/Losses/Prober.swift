// Sends one batch of probes to chunk servers, and collects the answers.
import Base
import MasterState
import Supervisor
import Wire

struct Prober: Sendable {
    struct Question: Hashable, Sendable {
        let probe: ChunkProbe
        let disk: DiskID
    }

    private static let timeout = Interval.seconds(2)
    /// A probe for a manifest reads the disk, and counts as this many others.
    private static let manifestWeight = 32

    private var unsent: ArraySlice<Question> = []
    private var inFlight: Set<Question> = []
    private var answers: [Question: ChunkFacts] = [:]
    private var deadline = Instant.zero

    /// Whether the batch has all the probes that can be in flight together.
    var isFull: Bool { unsent.count >= ProbeRequest.limit }

    /// When `advance` must run even if no reply arrives.
    var wakeTime: Instant? { inFlight.isEmpty ? nil : deadline }

    /// Nil if the disk has not answered.
    subscript(question: Question) -> ChunkFacts? { answers[question] }

    mutating func add(_ question: Question) { unsent.append(question) }

    /// Sends the next probes once the last ones have ended. Returns true when none are left.
    mutating func advance(_ context: inout MasterContext) -> Bool {
        guard inFlight.isEmpty || context.now >= deadline else { return false }
        (inFlight, deadline) = ([], context.now + Self.timeout)
        var (requests, weight) = ([ServerID: [ChunkProbe]](), 0)
        while weight < ProbeRequest.limit, let question = unsent.popFirst() {
            guard let server = context.disk(question.disk)?.server, answers[question] == nil,
                inFlight.insert(question).inserted
            else { continue }
            requests[server, default: []].append(question.probe)
            weight += question.probe.detail == .manifest ? Self.manifestWeight : 1
        }
        for (server, probes) in requests.sorted(by: { $0.key < $1.key }) {
            context.send(.server(server), ProbeRequest(probes: probes).frame())
        }
        return inFlight.isEmpty
    }

    mutating func receive(_ reply: ProbeReply, from disks: [DiskID]) {
        for disk in disks where !inFlight.isEmpty {
            for (probe, facts) in zip(reply.probes, reply.facts) {
                if let question = inFlight.remove(Question(probe: probe, disk: disk)) {
                    answers[question] = facts
                }
            }
        }
    }
}
