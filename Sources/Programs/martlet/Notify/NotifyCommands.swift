// `martlet notify add|list|remove|test` and `martlet decline`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Platform
import Wire

struct NotifyCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "notify", abstract: "Tell people about failures, by mail or webhook.",
        discussion: """
            Each receiver gets a message when a finding of `martlet health` begins, worsens or \
            ends, also without a quorum, and a weekly sign of life.
            """,
        subcommands: [
            NotifyAdd.self, NotifyList.self, NotifyRemove.self, NotifyTest.self, NotifyServe.self,
        ])
}

struct NotifyAdd: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Add a receiver of messages.",
        discussion: """
            Mail needs a working sendmail on the servers' hosts. Webhooks suit Slack, Mattermost \
            and ntfy. Their URLs are secrets, which no command shows again.
            """)

    @Argument(
        help: """
            mailto:ADDRESS, or the https:// URL of a webhook. With -, it is read from the standard \
            input, and stays out of the shell's history and the list of processes.
            """)
    var receiver: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let text = receiver == "-" ? try TextFile.standardInput().text.trimmed : receiver
        let address: ReceiverAddress
        do { address = try ReceiverAddress(text) } catch { throw MartletError(.usage, error.text) }
        let admin = try cell.admin("notify add")
        defer { admin.close() }
        try admin.perform(.notify(.add(text)), "notify add")
        print("messages go to \(address.label)\nnext: martlet notify test")
        if try admin.notifications()?.lacksNotifier == true {
            Warnings.report("no notifier runs; " + NotifyFacts.startAdvice)
        }
    }
}

struct NotifyList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Show the receivers, their last message and the notifiers.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("notify list", asJSON: json) {
            NotifyReport(try $0.notifications() ?? NotifyFacts())
        }
    }
}

struct NotifyRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove a receiver.")

    @Argument(help: "The number in `martlet notify list`, or the address as it was added.")
    var receiver: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("notify remove")
        defer { admin.close() }
        let name = receiver.clipped(to: Receiver.addressLength)
        try admin.perform(.notify(.remove(name)), "notify remove")
    }
}

struct NotifyTest: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "test", abstract: "Have the cell send a test message to every receiver.",
        discussion: """
            The notifier that reports failures sends it, and the command waits for the results. \
            It exits with 1 if a message has failed.
            """)
    /// Covers the replacement of a stopped notifier, and the timeout of a delivery.
    private static let patience = Interval.seconds(60)
    /// A notifier that has just been started needs this time to reach the leader.
    private static let startTime = Interval.seconds(5)

    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("notify test")
        defer { admin.close() }
        var facts = try admin.notifications() ?? NotifyFacts()
        guard !facts.receivers.isEmpty else {
            throw MartletError(.notFound, "there is no receiver: add one with martlet notify add")
        }
        let before = Dictionary(facts.receivers.map { ($0.delivery.receiver, $0.tests) }) { $1 }
        func isTried(_ receiver: ReceiverStatus) -> Bool {
            before[receiver.delivery.receiver].map { receiver.delivery.tests > $0 } ?? true
        }
        let start = BootClock.now()
        while facts.lacksNotifier, BootClock.now() - start < Self.startTime {
            BootClock.sleep(.milliseconds(100))
            facts = try admin.notifications() ?? facts
        }
        if !facts.lacksNotifier { try admin.perform(.notify(.test), "notify test") }
        let end = BootClock.now() + Self.patience
        while !facts.receivers.allSatisfy(isTried), BootClock.now() < end {
            guard !facts.lacksNotifier else {
                throw MartletError(.failed, "no notifier runs; " + NotifyFacts.startAdvice)
            }
            BootClock.sleep(.milliseconds(100))
            facts = try admin.notifications() ?? facts
        }
        var failures: [String] = []
        for receiver in facts.receivers where before[receiver.delivery.receiver] != nil {
            let problem = isTried(receiver) ? receiver.delivery.problem : "has had no result yet"
            let name = "\(receiver.label) (receiver \(receiver.delivery.receiver))"
            if let problem {
                failures.append("the message to \(name) \(problem)")
            } else {
                print("sent to \(name) from \(receiver.delivery.host.shown)")
            }
        }
        for notifier in facts.notifiers.filter({ !$0.missing.isEmpty }).prefix(16) {
            Warnings.report(
                "\(notifier.host.shown) lacks \(notifier.missing.printable), and cannot send every "
                    + "message if the other hosts fail")
        }
        guard failures.isEmpty else {
            throw MartletError(
                .failed,
                failures.joined(separator: "\n")
                    + "\nThe cell repeats it; martlet notify list shows the result")
        }
    }
}

extension Precaution: ExpressibleByArgument {
    package init?(argument: String) {
        guard let found = Self.allCases.first(where: { $0.name == argument }) else { return nil }
        self = found
    }
    package static var allValueStrings: [String] { allCases.map(\.name) }
}

struct DeclineCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "decline", abstract: "End a reminder of `martlet status`.",
        discussion: """
            `martlet status` asks for a volume with a snapshot schedule, a receiver of messages \
            and a verified copy of the key file, until each exists or is declined.
            """)

    @Argument(help: "The precaution that this cell does without.")
    var precaution: Precaution
    @Flag(help: "Ask for it again.")
    var undo = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("decline")
        defer { admin.close() }
        try admin.perform(.notify(.decline(precaution, isDeclined: !undo)), precaution.name)
    }
}
