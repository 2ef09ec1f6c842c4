// `martlet events`: what happened in the cell, as the masters' log has it.

import ArgumentParser
import Base
import Client
import Glibc

struct EventsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "events", abstract: "Show what happened: servers, copies, orders, clients.",
        discussion: """
            The masters keep the last \(CellEvent.kept) events. What repeats itself within a \
            minute is one.
            """)

    @Option(help: "Only those of the last 45m, 2h, 3d.")
    var since: String?
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let seconds = try since.map { (text) throws(CommandFailure) in
            try Amounts.seconds(text, of: "--since")
        }
        let fileSystem = try cell.connect("events")
        defer { fileSystem.close() }
        let now = try CellPicture.facts(of: fileSystem, isNeeded: true).time
        let first = seconds.map {
            Timestamp(nanoseconds: now.nanoseconds - Int64($0) * 1_000_000_000)
        }
        let events = try attempt("events") { () throws(FileError) in try fileSystem.events() }
            .filter { $0.time >= first ?? .zero }
        guard !json else {
            let list = JSON.array(events.map(\.json))
            return print(
                JSON.object([("schema", .integer(1)), ("events", list)]).encoded(indented: true))
        }
        guard !events.isEmpty else { return print("nothing happened") }
        print(events.map { "\(Amounts.local($0.time))  \($0.text)" }.joined(separator: "\n"))
    }
}

extension CellEvent {
    /// For people.
    var text: String {
        let sets = count == 1 ? "1 set" : "\(count) sets"
        let times = count == 1 ? "" : " (\(count) times)"
        switch kind {
        case .leader: return "master \(subject) leads" + times
        case .newServer: return "\(name) is new"
        case .serverStarted: return "\(name) started" + times
        case .copiesLeft: return "\(sets) went on without \(name): it was down, or too slow"
        case .copiesMade: return "\(sets) got a copy on \(name)"
        case .clientLost: return "client \(subject) (\(name.shown)) is lost: its session ended"
        case .drained: return "\(name) is drained"
        case .undrained: return "\(name) is drained no more"
        case .removed: return "\(name) was removed"
        case .diskForgotten: return "disk \(subject) of \(name) was forgotten"
        case .resting: return "\(name) is in maintenance"
        case .restEnded: return "the maintenance of \(name) is over"
        default: return ofCell + times
        }
    }
    private var ofCell: String {
        switch kind {
        case .planStarted: "plan \(subject) of moves began"
        case .planFinished: "plan \(subject) is done"
        case .planPaused: "plan \(subject) was paused"
        case .planResumed: "plan \(subject) goes on"
        case .planCancelled: "plan \(subject) was cancelled"
        case .lossAccepted: "set \(subject) goes on without what is lost"
        case .muted: "health says nothing of \(name) for \(Amounts.duration(subject))"
        case .unmuted: "health speaks of \(name) again"
        case .setting: "\(name) was set to \(subject)"
        case .trashEmptied: "the trash was emptied"
        case .format: "all masters understand format \(subject) of the log"
        case .adoption: "the sets of a dump were to go on"
        case .keyMade: "key \(name) was made"
        case .keyRevoked: "key \(name) opens nothing any more"
        case .joined: "a host joined by \(name)"
        default: preconditionFailure("described above")
        }
    }
    var json: JSON {
        .object([
            ("number", .unsigned(number)), ("time", .string(Amounts.time(time))),
            ("kind", .string("\(kind)")), ("subject", .string("\(subject)")),
            ("name", .string(name)), ("count", .unsigned(UInt64(count))), ("text", .string(text)),
        ])
    }
}
