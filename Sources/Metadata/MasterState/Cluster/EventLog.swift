// The recent events of the cell.
//
// Invariants:
//  1. Events are derived from commands as they are applied, so every master has the same ones.
//  2. The log holds no event that is newer than the log format.

package import Base

/// Equal events merge if they are within `mergeInterval` and `mergeDistance` events of each other.
private let mergeInterval = Interval.seconds(60)
private let mergeDistance = 16

package struct EventLog: Sendable {
    /// In ascending order of their numbers.
    package private(set) var all: [CellEvent] = []
    /// The time and the rules of the command that is being applied.
    private var command: (time: Timestamp, rules: Rules)?
    /// The label of the client that sent the command.
    var author: String?

    mutating func advance(to time: Timestamp, rules: Rules) {
        (command, author) = ((time, rules), nil)
    }

    /// The first page of the events after a number.
    package func page(after number: UInt64) -> [CellEvent] {
        guard let first = all.first, let last = all.last, number < last.number else {
            return []
        }
        let skipped = number < first.number ? 0 : Int(number - first.number) + 1
        return Array(all[skipped...].prefix(CellEvent.page))
    }

    /// `merges`: a repetition within a minute only increments the count of the earlier event.
    mutating func note(
        _ kind: CellEvent.Kind, _ subject: UInt64, _ name: String = "", remarks: [String] = [],
        merges: Bool = true
    ) {
        guard let (time, rules) = command else { preconditionFailure("only a command has events") }
        guard rules.has(kind.rule) else { return }
        let isAudit = rules.has(.eventAuthors)
        let remarks = isAudit ? remarks + (author.map { ["by \($0)"] } ?? []) : []
        let bytes = Array(CellEvent.name(name, remarks: remarks).utf8)
        let isLong = bytes.count > CellEvent.nameLength
        // A split character takes up to three more bytes.
        let name = String(
            decoding: isLong ? bytes.prefix(CellEvent.nameLength - 3) : bytes[...], as: UTF8.self)
        let known = all.indices.suffix(mergeDistance).last { index in
            all[index].kind == kind && all[index].subject == subject && all[index].name == name
                && (.zero..<mergeInterval).contains(time - all[index].time)
        }
        if merges, let known, !isAudit || all[(known + 1)...].allSatisfy(all[known].mayPass) {
            all[known].count = UInt32(clamping: UInt64(all[known].count) + 1)
            return
        }
        all.append(
            CellEvent(
                number: (all.last?.number ?? 0) + 1, time: time, kind: kind, subject: subject,
                name: name))
        // Removes a batch, because each removal moves the remaining events.
        if all.count > CellEvent.kept { all.removeFirst(CellEvent.kept / 16) }
    }

    /// Appends an event that the leader has observed.
    mutating func record(_ kind: CellEvent.Kind, _ subject: UInt64, _ name: String) {
        note(kind, subject, name, merges: kind == .copyAbandoned || kind == .clientLostWrites)
    }

    mutating func read(_ reader: inout ByteReader) throws(DecodeError) {
        let event = try CellEvent(from: &reader)
        guard all.last.map({ $0.number + 1 == event.number }) ?? true, event.number < .max / 2,
            all.count <= CellEvent.kept
        else { throw .invalid(field: "event", value: event.number) }
        all.append(event)
    }
}

extension CellEvent {
    /// Whether a repetition of this event may be counted before `later`. Only the counts of
    /// background work may, and a server's losses and gains stay in order.
    fileprivate func mayPass(_ later: CellEvent) -> Bool {
        let counts: [Kind] = [
            .copiesLeft, .copiesMade, .replicasRemoved, .copyAbandoned, .deletedPurgedEarly,
        ]
        guard counts.contains(kind), counts.contains(later.kind) else { return false }
        return subject != later.subject || Set([kind, later.kind]) != [.copiesLeft, .copiesMade]
    }
}

extension Change {
    /// Whether its events name the client.
    var isAudited: Bool {
        switch self {
        case .operate, .volume: true
        default: false
        }
    }
}
