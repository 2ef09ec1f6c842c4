// Are the masters' answers those of one namespace that applied the chosen log, one entry after the
// other, each between question and answer? The chosen log is known, so no search is needed: O(n).
//
// Checks:
//  exactly once   a change that was executed in two slots had the same outcome (M12)
//  outcome        the answer to a change is what the replay says
//  real time      its slot is after every slot that was answered before it was sent
//  reads          a question's answer is right at some slot in its time
//  locks          no lock has two holders at a time (LockCheck.swift)

import Base
import Consensus
import FileTree
import MasterState
import Wire

/// A slot of the chosen log, as it is on disk.
struct ChosenBody {
    var ballot: Ballot
    /// 1 and the leader's time, or 2 and a batch of commands, or 3 and masters.
    var body: ArraySlice<UInt8>
}

/// The chosen log, applied one entry after the other.
struct MetadataReplay {
    private struct Key: Hashable {
        var session: SessionID
        var number: RequestNumber
    }
    private struct Found {
        var slot: Slot
        var outcome: Outcome
    }
    /// The state after each slot; the first is before any.
    private var states: [MasterState] = []
    private var changes: [Key: [Found]] = [:]
    private var sessions: [UInt64: [Found]] = [:]
    /// The clocks drift beyond their bound, so a query may see any earlier state (M11).
    var allowsStale = false
    private(set) var fault: (check: String, detail: String)?

    /// Replays the bodies of slots 1, 2, 3 …
    init(_ bodies: [ChosenBody]) {
        var namespace = MasterState()
        states.append(namespace)
        for (index, body) in bodies.enumerated() {
            let slot = Slot(rawValue: UInt64(index + 1))
            do {
                try apply(body, slot, &namespace)
            } catch {
                fail("replay", "slot \(slot): \(error)")
            }
            states.append(namespace)
        }
        checkOnce()
    }

    /// The state after everything.
    var last: MasterState { states[states.count - 1] }

    private mutating func fail(_ check: String, _ detail: String) {
        if fault == nil { fault = (check, detail) }
    }

    private mutating func apply(
        _ entry: ChosenBody, _ slot: Slot, _ namespace: inout MasterState
    ) throws {
        guard entry.body.first != 3 else { return }
        var reader = ByteReader(entry.body.dropFirst())
        guard entry.body.first == 2 else {
            let begin = Command.Action.begin(
                round: entry.ballot.round, leader: entry.ballot.node)
            _ = namespace.apply(
                Command(time: try reader.readTimestamp(), action: begin), slot: slot)
            return try reader.finish()
        }
        let count = try reader.read(UInt32.self)
        for _ in 0..<count {
            let command = try Command(from: &reader)
            let outcome = namespace.apply(command, slot: slot)
            let found = Found(slot: slot, outcome: outcome)
            switch command.action {
            case .client(let session, let number, _, _):
                changes[Key(session: session, number: number), default: []].append(found)
            case .openSession(let nonce, _): sessions[nonce, default: []].append(found)
            default: break
            }
        }
        try reader.finish()
    }

    private mutating func checkOnce() {
        let keys = changes.keys.sorted {
            ($0.session, $0.number) < ($1.session, $1.number)
        }
        for key in keys {
            let executed = changes[key]!.filter { found in
                switch found.outcome {
                case .retry, .sessionDead, .forgotten, .orphans: false
                default: true
                }
            }
            guard let first = executed.first else { continue }
            for other in executed.dropFirst() where other.outcome != first.outcome {
                fail(
                    "exactly once",
                    "session \(key.session) number \(key.number): slot \(first.slot) gave "
                        + "\(first.outcome), slot \(other.slot) gave \(other.outcome)")
            }
        }
    }

    /// Checks all answers; returns the first thing that is wrong.
    func check(
        _ history: MetadataHistory, _ holders: inout LockHolders
    ) -> (check: String, detail: String)? {
        if let fault { return fault }
        // In the order of sending and answering.
        var steps: [(time: Int, operation: Int, isAnswer: Bool)] = []
        for (index, operation) in history.operations.enumerated() {
            steps.append((operation.invoked, index, false))
            if let answered = operation.answered { steps.append((answered, index, true)) }
        }
        steps.sort { $0.time < $1.time }
        var low = Slot.none
        var lows = [Slot](repeating: .none, count: history.operations.count)
        for step in steps {
            let operation = history.operations[step.operation]
            if !step.isAnswer {
                lows[step.operation] = low
                holders.ask(step.operation, operation)
                continue
            }
            switch verdict(operation, after: lows[step.operation]) {
            case .success(let slot):
                low = max(low, slot)
                let state = states[Int(slot.rawValue)]
                if let wrong = holders.answer(step.operation, operation, state) {
                    return ("locks", wrong)
                }
            case .failure(let wrong):
                return (wrong.check, "client \(operation.client): \(wrong.detail)")
            }
        }
        return nil
    }

    private struct Wrong: Error {
        var check: String
        var detail: String
    }

    private func verdict(
        _ operation: MetadataOperation, after low: Slot
    ) -> Result<Slot, Wrong> {
        guard let reply = operation.reply else { return .success(low) }
        let found: [Found]
        switch operation.body {
        case .query(let query):
            let low = allowsStale ? .none : low
            return verdict(query, reply, operation.session, low: low, high: operation.chosen)
        case .change(.openSession(let nonce, _)): found = sessions[nonce] ?? []
        case .change(.lock(_, waits: true))
        where reply.isHeld || reply == .outcome(.failed(.deadlock)):
            // The leader may say so without asking the log.
            return .success(low)
        case .change:
            let key = Key(session: operation.session, number: operation.number)
            found = changes[key] ?? []
        }
        // Made only for a failure: texts cost more than the check.
        func wrong(_ check: String, _ more: String = "") -> Result<Slot, Wrong> {
            let log = found.map { "\($0.slot): \($0.outcome)" }
            let detail =
                "\(operation.body) number \(operation.number) of session \(operation.session) "
                + "got \(reply); in the log: \(log)\(more)"
            return .failure(Wrong(check: check, detail: detail))
        }
        let right = found.filter { $0.slot <= operation.chosen && $0.outcome.isAnswered(by: reply) }
        guard let last = right.last else { return wrong("outcome") }
        // A repeated change may have been answered from any of its slots.
        guard last.slot > low else { return wrong("real time", "; sent after slot \(low)") }
        return .success(right.first { $0.slot > low }?.slot ?? last.slot)
    }

    private func verdict(
        _ query: MetadataQuery, _ reply: MetadataReply, _ session: SessionID, low: Slot,
        high: Slot
    ) -> Result<Slot, Wrong> {
        if case .session(.close) = query { return .success(low) }
        if case .outcome(.sessionDead) = reply { return .success(low) }
        guard high.rawValue < UInt64(states.count) else {
            return .failure(
                Wrong(check: "durability", detail: "slot \(high) was chosen and is not there"))
        }
        for index in Int(low.rawValue)...Int(max(low, high).rawValue)
        where states[index].tree.answers(query, of: session, with: reply) {
            return .success(Slot(rawValue: UInt64(index)))
        }
        return .failure(
            Wrong(
                check: "reads",
                detail: "\(query) got \(reply), which is right at no slot in \(low)...\(high)"))
    }
}

extension Outcome {
    /// Whether a leader that applied it may answer so. Where sets are is soft state.
    fileprivate func isAnswered(by reply: MetadataReply) -> Bool {
        guard case .outcome(let told) = reply else { return false }
        return switch (self, told) {
        case (.failed(let error), .failed(let told)): error == told
        case (.sessionDead, .sessionDead), (.forgotten, .forgotten), (.done, .done): true
        case (.entry(let attributes), .entry(let told)): attributes == told
        case (.created(let attributes, let layout), .created(let told, let place)),
            (.opened(let attributes, let layout), .opened(let told, let place)):
            attributes == told && layout.withoutSets == place.withoutSets
        case (.extended(let outcomes), .extended(let told)): outcomes == told
        case (.layout(let layout), .layout(let told)): layout.withoutSets == told.withoutSets
        case (.session(let id, _), .session(let told, _)): id == told
        case (.orphans(let inodes, _), .orphans(let told, _)): inodes == told
        case (.held(let session, let lock), .held(let holder, let told)):
            session == holder && lock == told
        default: false
        }
    }
}

extension MetadataReply {
    fileprivate var isHeld: Bool {
        if case .outcome(.held) = self { true } else { false }
    }
}

extension Layout {
    fileprivate var withoutSets: Layout {
        var copy = self
        copy.sets = []
        return copy
    }
}

extension FileTree {
    /// Whether this state gives this answer.
    fileprivate func answers(
        _ query: MetadataQuery, of session: SessionID, with reply: MetadataReply
    ) -> Bool {
        if case .session(.open(let inode)) = query, isForeignOrphan(inode, for: session) {
            return reply == .outcome(.failed(.stale))
        }
        do throws(FileError) {
            switch (query, reply) {
            case (.read(.obstacle(let lock)), _):
                let found = obstacle(to: lock, of: session)
                return reply == .outcome(found.map { .held($0.session, $0.lock) } ?? .done)
            case (.read(.lookup(let parent, let name)), .outcome(.entry(let told))):
                return try lookup(parent, name) == told
            case (.read(.lookup(let parent, let name)), .outcome(.opened(let told, let place))):
                let layout = try layout(told.inode, first: 0, count: 1)
                return try lookup(parent, name) == told && layout.withoutSets == place.withoutSets
            case (.read(.lookup(let parent, let name)), .delegated(let told)):
                return try lookup(parent, name).inode == told.inode && told.kind == .directory
            case (.read(.attributes(let inode)), .outcome(.entry(let told))):
                return try attributes(of: inode) == told
            case (.read(.readLink(let inode)), .bytes(let told)): return try readLink(inode) == told
            case (
                .read(.readDirectory(let inode, let after, let limit, let full)),
                .directory(let told, let end)
            ):
                let page = try readDirectory(
                    inode, after: after, limit: limit, withAttributes: full)
                guard page.atEnd == end, page.entries.count == told.count else { return false }
                return zip(page.entries, told).allSatisfy { entry, told in
                    // Only the holder of a delegation knows the attributes.
                    var entry = entry
                    let mayBeUnknown =
                        told.kind == .directory
                        || foreignDelegation(over: [told.inode], of: session) != nil
                    if mayBeUnknown, told.attributes == nil { entry.attributes = nil }
                    return entry == told
                }
            case (.read(.extendedAttribute(let inode, let name)), .bytes(let told)):
                return try extendedAttribute(inode, name) == told
            case (.session(.open(let inode)), .outcome(.opened(let told, let place))):
                let count = UInt32(Limits.chunksPerAllocation)
                let layout = try layout(inode, first: 0, count: count)
                let attributes = try attributes(of: inode)
                return attributes == told && layout.withoutSets == place.withoutSets
            default: return try refuses(query, with: reply)
            }
        } catch {
            return reply == .outcome(.failed(error))
        }
    }
    /// An answer that is no success: asking must throw.
    private func refuses(
        _ query: MetadataQuery, with reply: MetadataReply
    ) throws(FileError) -> Bool {
        switch query {
        case .read(.lookup(let parent, let name)): _ = try lookup(parent, name)
        case .read(.attributes(let inode)), .session(.open(let inode)):
            _ = try attributes(of: inode)
        case .read(.readLink(let inode)): _ = try readLink(inode)
        case .read(.readDirectory(let inode, let after, let limit, let full)):
            _ = try readDirectory(inode, after: after, limit: limit, withAttributes: full)
        case .read(.extendedAttribute(let inode, let name)): _ = try extendedAttribute(inode, name)
        default: return true
        }
        return false
    }
}
