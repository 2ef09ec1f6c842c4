// One message to one receiver, and its text.
//
// Invariant: the title consists of Martlet's own words in ASCII, so it is safe in any header.

package import Base

package struct Bulletin: Sendable {
    /// What has happened to one finding since the receiver's last message.
    package struct Item: Sendable {
        package enum Kind: Sendable {
            case began, worsened, ended
            /// It began and ended while no message could be delivered.
            case passed
        }
        package let code: String
        package let kind: Kind
        fileprivate let isCritical: Bool
        fileprivate let text: String

        var rank: Int { isCritical ? 0 : kind == .began || kind == .worsened ? 1 : 2 }

        init(_ history: FindingHistory, told: UInt64, _ observation: Observation) {
            let (isNew, start) = (history.revisions.began > told, Amounts.local(history.start))
            (code, isCritical) = (history.code, history.isCritical)
            if let end = history.end {
                kind = isNew ? .passed : .ended
                let cause = isNew ? history.text : String(history.text.prefix { $0 != "\n" })
                text = "ENDED \(code), from \(start) to \(Amounts.local(end))\n  was: \(cause)"
                return
            }
            kind = isNew ? .began : .worsened
            let current = observation.findings.first { $0.code == history.code }
            let added = history.added.map(\.printable).joined(separator: ", ")
            let change = isNew ? "" : " is worse" + (added.isEmpty ? "" : " (now also \(added))")
            text =
                "\(isCritical ? "CRITICAL" : "WARNING") \(code)\(change), since \(start)\n  "
                + (current?.text(first: history.added) ?? history.text)
        }
    }

    package let receiver: Receiver
    let revision: UInt64
    package let isTest: Bool
    /// It is the weekly sign of life.
    package let isSummary: Bool
    /// The worst first.
    package let items: [Item]
    let observation: Observation

    var isCritical: Bool { items.contains(where: \.isCritical) }

    package func title(of cell: CellID) -> String {
        var parts = zip(["CRITICAL", "WARNING", "ENDED"], 0...).compactMap { word, rank in
            let codes = items.filter { $0.rank == rank }.map(\.code)
            return codes.isEmpty ? nil : "\(word) \(abridged(codes))"
        }
        if isTest { parts.append("test message") }
        if isSummary {
            let count = observation.findings.count
            parts.append("weekly report, " + (count == 0 ? "healthy" : counted(count, "finding")))
        }
        return "Martlet \("\(cell)".prefix(8)): " + parts.joined(separator: "; ")
    }

    package func body(of cell: CellID, from host: String) -> String {
        var parts = items.map(\.text)
        if isTest { parts.append("This is the test message that martlet notify test requested.") }
        if isSummary {
            parts.append("This is the weekly sign of life. If it stops, run martlet notify test.")
            func text(_ level: String, _ finding: Observation.Finding) -> String {
                "\(level) \(finding.code)\n  " + finding.text(first: [])
            }
            parts += observation.findings.filter { found in
                !items.contains { $0.code == found.code }
            }
            .map { text($0.isCritical ? "CRITICAL" : "WARNING", $0) }
            parts += observation.notices.map { text("NOTICE", $0) }
        }
        let origin = "Cell \(cell), sent by \(host). martlet health shows the current state."
        let notes = (observation.notes + [origin]).map { $0.printable.clipped(to: 900) }
        return (parts + [notes.joined(separator: "\n")]).joined(separator: "\n\n")
    }
}
