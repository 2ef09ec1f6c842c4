// The receivers and notifiers of a cell, for `martlet notify`, `health` and `status`.

package import Base
package import MartletKit
package import Wire

package struct NotifyReport: PlainReport {
    package let facts: NotifyFacts

    package init(_ facts: NotifyFacts) { self.facts = facts }

    package var text: String {
        guard !facts.receivers.isEmpty else {
            return "no receivers: nobody is told of a failure. Add one with martlet notify add"
        }
        let rows = facts.receivers.map { receiver in
            let delivery = receiver.delivery
            return [
                "\(delivery.receiver)", receiver.label,
                delivery.succeeded.map(Amounts.local) ?? "-",
                delivery.problem ?? (delivery.host.isEmpty ? "not tried yet" : "ok"),
            ]
        }
        let hosts = facts.notifiers.map {
            printable($0.host) + ($0.missing.isEmpty ? "" : " (lacks \(printable($0.missing)))")
        }
        let notifiers =
            hosts.isEmpty
            ? facts.isComplete
                ? "none; " + NotifyFacts.startAdvice : "none has reached the leader yet"
            : abridged(hosts, to: 16)
        return table([["NUMBER", "RECEIVER", "LAST MESSAGE", "STATE"]] + rows)
            + "\n\nnotifiers: " + notifiers
    }

    package var json: JSON {
        let receivers = facts.receivers.map { receiver in
            let delivery = receiver.delivery
            return JSON([
                "number": delivery.receiver, "receiver": receiver.label,
                "last_message": delivery.succeeded.map(Amounts.time), "failure": delivery.failure,
                "host": delivery.host.isEmpty ? nil : delivery.host,
            ])
        }
        let notifiers = facts.notifiers.map {
            JSON(["host": $0.host, "missing": $0.missing.isEmpty ? nil : $0.missing])
        }
        return JSON(["schema": 1, "receivers": receivers, "notifiers": notifiers])
    }
}

extension DeliveryStatus {
    package var problem: String? {
        failure.map { "failed on \(printable(host)): \(printable($0))" }
    }
}

extension NotifyFacts {
    package static let startAdvice =
        "start one on each server's host: systemctl start martlet-notifier, or martlet notify "
        + "serve (martlet up DIR for a local cell)"

    package var lacksNotifier: Bool { isComplete && notifiers.isEmpty }

    /// The instances of NOTIFY_FAILED.
    var faults: [HealthFault] {
        guard !receivers.isEmpty else { return [] }
        if lacksNotifier {
            return [HealthFault(subjects: [], text: "no notifier runs, so no message is sent")]
        }
        let failed = receivers.compactMap { receiver in
            receiver.delivery.problem.map { problem in
                let name = "receiver \(receiver.delivery.receiver)"
                return HealthFault(
                    subjects: [name], text: "a message to \(name) (\(receiver.label)) \(problem)")
            }
        }
        // Notifiers that lack a program rank last.
        guard failed.isEmpty, let sender = notifiers.first, !sender.missing.isEmpty else {
            return failed
        }
        let text = "\(printable(sender.host)) sends the messages, but lacks "
        return [HealthFault(subjects: [], text: text + printable(sender.missing))]
    }

    var remedy: String {
        lacksNotifier
            ? Self.startAdvice
            : "correct the cause on each server's host, or replace the receiver (martlet notify "
                + "list); then run martlet notify test. A failed message is repeated"
    }

    /// The precautions that are neither taken nor declined.
    var open: [Precaution] {
        Precaution.allCases.filter { !taken.contains($0) && !declined.contains($0) }
    }

    /// The lines of `martlet status`.
    var notes: [String] {
        var lines = faults.prefix(1).map { "messages      \($0.text) (see martlet health)" }
        lines += open.map { "to do         " + $0.reminder(indent: 16) }
        lines += declined.filter { !taken.contains($0) }.map {
            "declined      \($0.name): \($0.risk)"
        }
        return lines
    }
}

extension Precaution {
    /// The argument of `martlet decline`.
    package var name: String {
        switch self {
        case .snapshots: "snapshots"
        case .notify: "notify"
        case .keyCopy: "key-copy"
        }
    }

    fileprivate var risk: String {
        switch self {
        case .snapshots: "no volume has a snapshot schedule, so overwritten files are lost"
        case .notify: "nobody is told of a failure"
        case .keyCopy: "no copy of the key file has been verified"
        }
    }

    private var commands: [String] {
        switch self {
        case .snapshots:
            [
                "martlet volume create /data",
                "martlet snapshot schedule /data --hourly 24 --daily 30",
            ]
        case .notify: ["martlet notify add mailto:ADDRESS    (or the URL of a webhook)"]
        case .keyCopy: ["martlet key check COPY    (keep it outside the servers)"]
        }
    }

    /// The risk, and below it the commands that remove it.
    package func reminder(indent: Int) -> String {
        ([risk + ":"] + commands + ["or: martlet decline \(name)"])
            .joined(separator: "\n" + String(repeating: " ", count: indent))
    }
}

extension Admin {
    /// Nil until the upgrade of the cell is complete.
    package func notifications() throws(MartletError) -> NotifyFacts? {
        guard try isUpgraded() else { return nil }
        guard case .notifications(let facts) = try reply(to: .notifications, "notifications") else {
            throw MartletError(file: .io, "notifications")
        }
        return facts
    }
}
