// What `fsync` and `close` do about the size of a file, in the modes `writeback` and `nowriteback`.

import ClientPure
import Testing

private let longer = RecoverableEnd.plain(isLonger: true)
private let overwritten = RecoverableEnd.plain(isLonger: false)
private let dated = RecoverableEnd.dated(size: 100)
/// The `close` of a delegated file in the mode `nowriteback`, and every other one that waits.
private let durableClose = SyncCall.close(awaitsJournal: true)
private let plainClose = SyncCall.close(awaitsJournal: false)

@Suite struct SizeCommitTests {
    struct Row: Sendable {
        let facts: SyncFacts
        /// The actions for a flush, for `fsync`, and for `close` in `nowriteback` and `writeback`.
        let expected: [SizeCommit]

        init(
            _ stage: SyncFacts.Stage, _ end: RecoverableEnd?, _ expected: [SizeCommit],
            _ change: (inout SyncFacts) -> Void = { _ in }
        ) {
            var facts = SyncFacts(.flush, stage, end: end)
            change(&facts)
            (self.facts, self.expected) = (facts, expected)
        }
    }

    static let nothing = [SizeCommit](repeating: .proceed, count: 4)
    static let commits = [SizeCommit](repeating: .commit, count: 4)
    static func announces(_ end: RecoverableEnd, thenCommits: Bool = false) -> [SizeCommit] {
        let action = SizeCommit.announce(end, thenCommits: thenCommits)
        return [.proceed, action, action, .proceed]
    }
    static func requests(isLonger: Bool) -> [SizeCommit] {
        [.proceed] + repeatElement(.requestDelegation(isLonger: isLonger), count: 3)
    }

    static let rows: [Row] = [
        Row(.unsent, nil, nothing),
        Row(.unsent, longer, announces(longer)),
        Row(.unsent, overwritten, announces(overwritten)),
        Row(.unsent, dated, announces(dated, thenCommits: true)),
        Row(.unsent, longer, announces(longer)) { $0.isTailClean = false },
        Row(.unsent, longer, nothing) { $0.hasWrites = false },
        Row(.unsent, dated, nothing) { $0.hasWrites = false },
        Row(.unsent, longer, nothing) { $0.isStranded = true },
        Row(.unsent, dated, nothing) { $0.isStranded = true },

        Row(.inFlight, nil, nothing),
        Row(.inFlight, longer, requests(isLonger: true)),
        Row(.inFlight, overwritten, requests(isLonger: false)),
        Row(.inFlight, dated, nothing),
        Row(.inFlight, longer, nothing) { $0.isTailClean = false },
        Row(.inFlight, overwritten, requests(isLonger: false)) { $0.isTailClean = false },
        Row(.inFlight, longer, nothing) { $0.hasWrites = false },
        Row(.inFlight, longer, nothing) { $0.isStranded = true },
        Row(.inFlight, overwritten, nothing) { $0.hasLoss = true },

        Row(.stored, nil, commits) { $0.cover = .fileDelegation },
        Row(.stored, nil, commits) { $0.cover = .openEnd },
        Row(.stored, longer, commits),
        Row(.stored, overwritten, commits),
        Row(.stored, dated, commits),
        Row(.stored, longer, [.commit, .proceed, .proceed, .proceed]) {
            $0.cover = .fileDelegation
        },
        Row(.stored, longer, [.commit, .proceed, .proceed, .commit]) { $0.cover = .openEnd },
        Row(.stored, overwritten, [.commit, .proceed, .proceed, .commit]) { $0.cover = .openEnd },
        Row(.stored, dated, [.commit, .proceed, .proceed, .commit]) { $0.cover = .openEnd },
    ]

    @Test("A sync omits the commit only if a durable right covers the end (K5)", arguments: rows)
    func decision(row: Row) {
        let actions = [.flush, .fsync, durableClose, plainClose].map { call in
            var facts = row.facts
            facts.call = call
            return SizeCommit.decide(facts)
        }
        #expect(actions == row.expected)
    }
}

@Suite struct CloseWaitTests {
    struct Row: Sendable {
        let facts: CloseFacts
        let writeback, nowriteback: CloseWait

        init(
            _ writeback: CloseWait, _ nowriteback: CloseWait,
            _ change: (inout CloseFacts) -> Void = { _ in }
        ) {
            var facts = CloseFacts(isDurable: false, isDelegated: true, mayWrite: true)
            change(&facts)
            (self.facts, self.writeback, self.nowriteback) = (facts, writeback, nowriteback)
        }
    }

    static let rows: [Row] = [
        Row(.dataUnlessReserved, .sync),
        Row(.dataUnlessReserved, .sync) { $0.isInVolume = true },
        Row(.nothing, .sync) { $0.hasUnsynced = false },
        Row(.nothing, .nothing) { $0.mayWrite = false },
        Row(.nothing, .sync) { ($0.mayWrite, $0.isNew) = (false, true) },
        Row(.nothing, .nothing) { ($0.isRemoved, $0.isNew) = (true, true) },
        Row(.data, .dataThenJournal) { ($0.isRemoved, $0.isInVolume) = (true, true) },
        Row(.data, .nothing) { ($0.isRemoved, $0.isInVolume, $0.mayWrite) = (true, true, false) },
        Row(.data, .dataThenJournal) { $0.isDelegated = false },
        Row(.data, .dataThenJournal) { ($0.isDelegated, $0.mayWrite) = (false, false) },
        Row(.data, .dataThenJournal) { ($0.isDelegated, $0.isRemoved) = (false, true) },
    ]

    @Test("Only the mode writeback lets close precede its data (K18, K46)", arguments: rows)
    func decision(row: Row) {
        var facts = row.facts
        #expect(CloseWait.decide(facts) == row.writeback)
        facts.isDurable = true
        #expect(CloseWait.decide(facts) == row.nowriteback)
    }
}
