// What the messages of a cell have said about one health code.
//
// A finding consists of *marks*: its code, its being critical, and each of its subjects. A new mark
// begins or worsens the finding. A mark ends only after a calm, which grows with each relapse, so
// that a flapping subject soon counts as one lasting fault.

import Base

struct FindingHistory: Hashable, Listed {
    struct Mark: Hashable, Listed {
        enum State: UInt8, CaseIterable, Coded {
            case present = 1
            case absent, ended
        }

        var key: UInt32
        var state: State
        var since: Timestamp
        var relapses: UInt8

        /// From one minute to about four hours.
        var calm: Interval { .seconds(60 << (2 * Int64(min(relapses, 4)))) }

        static let fields = Fields(
            Self.init(key:state:since:relapses:), Field(\Self.key), Field(\Self.state),
            Field(\Self.since), Field(\Self.relapses))
    }
    /// The numbers of the ledger's revisions in which the finding last did these things.
    struct Revisions: Hashable, Listed {
        var began: UInt64 = 0
        var turnedCritical: UInt64 = 0
        var changed: UInt64 = 0

        static let fields = Fields(
            Self.init(began:turnedCritical:changed:), Field(\Self.began),
            Field(\Self.turnedCritical), Field(\Self.changed))
    }

    static let codeKey: UInt32 = 0
    static let criticalKey: UInt32 = 1
    /// Keys below this stand for no subject.
    private static let firstSubjectKey: UInt32 = 256
    private static let markLimit = 256
    private static let textLength = 1_800
    /// After this time in one state, a mark's relapses are forgotten.
    private static let memory = Interval.seconds(86_400)

    var code: String
    var marks: [Mark] = []
    var revisions = Revisions()
    var start = Timestamp.zero
    var end: Timestamp?
    /// Some of the subjects that the last worsening added.
    var added: [String] = []
    /// The cause and the remedy at the last change, for a message after the finding has gone.
    var text = ""

    static let fields = Fields(
        Self.init(code:marks:revisions:start:end:added:text:), Field(\Self.code),
        Field(\Self.marks),
        Field(\Self.revisions), Field(\Self.start), Field(\Self.end), Field(\Self.added),
        Field(\Self.text, .text(atMost: textLength)))

    var isCritical: Bool { toldKeys.contains(Self.criticalKey) }
    private var toldKeys: Set<UInt32> { Set(marks.filter { $0.state != .ended }.map(\.key)) }

    private static func key(of subject: String) -> UInt32 {
        max(Checksum(of: Array(subject.utf8)).value, firstSubjectKey)
    }

    /// The marks of a finding, apart from its subjects. The doublings of their number still show a
    /// worsening when there are too many to track.
    private static func generalKeys(of finding: Observation.Finding) -> [UInt32] {
        let count = max(finding.amount, finding.subjects.count)
        let doublings = (0..<Int.bitWidth - count.leadingZeroBitCount).map { UInt32($0 + 2) }
        return [codeKey] + (finding.isCritical ? [criticalKey] : []) + doublings
    }

    /// The marks of the finding that no message has covered. `room` bounds the new subjects.
    func untoldKeys(of finding: Observation.Finding, room: Int) -> [UInt32] {
        let (told, known) = (toldKeys, Set(marks.map(\.key)))
        let subjects = Set(finding.subjects.map(Self.key)).sorted()
        let new = subjects.filter { !known.contains($0) }
            .prefix(max(0, min(room, Self.markLimit - marks.count)))
        return (Self.generalKeys(of: finding) + subjects.filter(known.contains) + new)
            .filter { !told.contains($0) }
    }

    /// Begins or worsens the finding.
    mutating func add(
        _ keys: [UInt32], of finding: Observation.Finding, revision: UInt64, now: Timestamp
    ) {
        if keys.contains(Self.codeKey) { (revisions.began, start, end) = (revision, now, nil) }
        if keys.contains(Self.criticalKey) { revisions.turnedCritical = revision }
        revisions.changed = revision
        for key in keys {
            let earlier = marks.first { $0.key == key }
            marks.removeAll { $0.key == key }
            let relapses = earlier.map { min($0.relapses, 254) + 1 } ?? 0
            marks.append(Mark(key: key, state: .present, since: now, relapses: relapses))
        }
        let wanted = Set(keys)
        let subjects = finding.subjects.filter { wanted.contains(Self.key(of: $0)) }
        added = subjects.prefix(4).map { $0.clipped(to: 100) }
        text = finding.text(first: subjects).clipped(to: Self.textLength)
    }

    /// Follows the marks that have been told. Returns true if the finding has ended.
    mutating func follow(_ finding: Observation.Finding?, revision: UInt64, now: Timestamp) -> Bool
    {
        let keys = Set(finding.map { Self.generalKeys(of: $0) + $0.subjects.map(Self.key) } ?? [])
        marks.removeAll { $0.state == .ended && now - $0.since >= Self.memory }
        var hasEnded = false
        for (index, var mark) in marks.enumerated() {
            mark.since = min(mark.since, now)
            switch (mark.state, keys.contains(mark.key)) {
            case (.present, false): (mark.state, mark.since) = (.absent, now)
            case (.absent, true): (mark.state, mark.since) = (.present, now)
            case (.present, true) where now - mark.since >= Self.memory: mark.relapses = 0
            case (.absent, false) where now - mark.since >= mark.calm:
                mark.state = .ended
                if mark.key == Self.codeKey { (hasEnded, end) = (true, mark.since) }
            default: break
            }
            marks[index] = mark
        }
        guard hasEnded else { return false }
        for index in marks.indices { marks[index].state = .ended }
        revisions.changed = revision
        return true
    }
}
