// One result of the health check, in the form from which a notifier derives its messages.

package import Base
package import MartletKit
import Placement

package struct Observation: Sendable {
    package struct Finding: Sendable {
        package var code: String
        package var isCritical: Bool
        /// The servers, disks, volumes and so on. A further one makes the finding worse.
        package var subjects: [String]
        /// The number of affected files. Each doubling makes the finding worse.
        package var amount = 0
        var cause: String
        var next: String
        /// Where the disks of some of the subjects are.
        var disks: [(subject: String, label: String)] = []

        package init(
            code: String, isCritical: Bool, subjects: [String], cause: String, next: String
        ) {
            (self.code, self.isCritical, self.subjects) = (code, isCritical, subjects)
            (self.cause, self.next) = (cause, next)
        }

        /// The cause and the remedy. The disks of the subjects `first` precede the others.
        func text(first: [String]) -> String {
            let ordered =
                disks.filter { first.contains($0.subject) }
                + disks.filter { !first.contains($0.subject) }
            return cause.printable.clipped(to: 700) + DiskLines.text(ordered)
                + "\n  next: " + next.printable.clipped(to: 700)
        }
    }

    /// Warnings and critical findings.
    package var findings: [Finding]
    /// The codes about which the check says nothing.
    package var muted: [String] = []
    /// The check has failed, so a finding that it lacks may still exist.
    package var isPartial = false
    /// They cause no message, and appear in the weekly one.
    var notices: [Finding] = []
    /// Lines that end every message, such as the state of the redundancy.
    var notes: [String] = []

    package init(_ findings: [Finding]) { self.findings = findings }
}

/// The lines of a finding that say where its disks are.
enum DiskLines {
    private static let limit = 8

    static func text(_ disks: [(subject: String, label: String)]) -> String {
        let lines = disks.prefix(limit).map {
            "\n  disk: " + "\($0.subject): \($0.label)".printable.clipped(to: 900)
        }
        let rest = disks.count - lines.count
        return lines.joined() + (rest > 0 ? "\n  and \(rest) more: martlet explain SERVER" : "")
    }
}

extension Observation {
    package static let outageCode = HealthFinding.Code.noQuorum.rawValue

    /// Runs the health check. Throws only if the leader does not answer.
    package init(of admin: Admin) throws(MartletError) {
        do {
            self = try HealthReport(admin, withPaths: false).observation
        } catch {
            guard error.status != .unreachable, error.status != .timedOut else { throw error }
            let finding = Finding(
                code: "UNKNOWN", isCritical: false, subjects: [],
                cause: "the health check fails: " + error.message, next: "martlet health")
            self.init([finding])
            isPartial = true
        }
    }

    /// What a host knows that has reached no leader for a time.
    package init(outage error: MartletError, of length: Interval, on host: String) {
        self = HealthReport(failure: error).observation
        let time = Amounts.duration(UInt64(length.wholeSeconds))
        notes = ["No leader has answered \(host) for \(time). Other hosts may report this too."]
    }
}
