// The queries of operators, each with the one type of its reply.

import Base
import ClientSessions
import Wire

extension Query {
    static func cell(_ query: CellQuery) -> Self where Reply == CellReply {
        Self(.admin(.cell(query))) { if case .cell(let it) = $0 { it } else { nil } }
    }
    static func map(after last: SetID) -> Self where Reply == SetMap {
        Self(.admin(.map(after: last))) { if case .map(let it) = $0 { it } else { nil } }
    }
    static func operations() -> Self where Reply == CellOperations {
        Self(.admin(.operations)) { if case .operations(let it) = $0 { it } else { nil } }
    }
    static func facts() -> Self where Reply == CellFacts {
        Self(.admin(.facts)) { if case .facts(let it) = $0 { it } else { nil } }
    }
    static func events(after last: UInt64) -> Self where Reply == [CellEvent] {
        Self(.admin(.events(after: last))) { if case .events(let it) = $0 { it } else { nil } }
    }
    static func clients(after last: SessionID) -> Self where Reply == [ClientView] {
        Self(.admin(.clients(after: last))) { if case .clients(let it) = $0 { it } else { nil } }
    }
    static func order(_ order: MasterOrder) -> Self where Reply == Outcome {
        Self(.admin(.order(order))) { if case .outcome(let it) = $0 { it } else { nil } }
    }
    static func checkpoint(since slot: Slot) -> Self where Reply == CheckpointMark {
        Self(.admin(.checkpoint(since: slot))) {
            if case .checkpoint(let it) = $0 { it } else { nil }
        }
    }
    static func part(_ part: CheckpointPart, of mark: CheckpointMark, offset: UInt32) -> Self
    where Reply == (length: UInt32, bytes: [UInt8]) {
        Self(.admin(.part(mark, part, offset: offset))) {
            if case .part(let length, let bytes) = $0 { (length, bytes) } else { nil }
        }
    }
}
