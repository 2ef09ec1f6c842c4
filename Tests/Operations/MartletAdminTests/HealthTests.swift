// Health reports: levels, texts, mutes and metrics.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

private func metric(_ code: String, _ report: HealthReport) -> UInt64? {
    report.metrics.first { $0.label("code") == code }?.values.first
}

@Test("A complete cell has no findings")
func healthy() throws {
    let report = try HealthReport(SampleCell().overview, UnaskedLeader())
    #expect(report.level == .ok && report.text.hasPrefix("MARTLET OK\nredundancy: full"))
    #expect(report.metrics.count > 20 && report.metrics.allSatisfy { $0.values == [0] })
}

@Test("A server that is down is a warning that names the server")
func serverDown() throws {
    let report = try HealthReport(SampleCell(down: [4]).overview, UnaskedLeader())
    #expect(report.level == .warning && report.text.hasPrefix("MARTLET WARNING: SERVER_DOWN\n"))
    #expect(report.text.contains("martlet chunkserver remove server-4"))
    #expect(report.json.encoded().contains(#""subjects": ["server-4"]"#))
    #expect(metric("SERVER_DOWN", report) == 1 && metric("UNKNOWN", report) == 0)
}

@Test("If too few servers accept data, the remedy begins with those that are down")
func tooFewPlaces() throws {
    let report = try HealthReport(SampleCell(down: [3, 4]).overview, UnaskedLeader())
    #expect(report.text.contains("start server-3, server-4; otherwise add a chunk server"))
    #expect(metric("TOO_FEW_PLACES", report) == 1 && !report.text.contains("undrain"))
}

@Test("The remedy for a full disk is a rebalance only if other disks are emptier")
func fullDisks() throws {
    func text(_ full: Set<UInt64>) throws -> String {
        try HealthReport(SampleCell(full: full).overview, UnaskedLeader()).text
    }
    #expect(try text([4]).contains("next: martlet rebalance apply uses the emptier disks"))
    #expect(try !text([1, 2, 3, 4]).contains("rebalance apply"))
}

@Test("An unavailable set does not count as full redundancy")
func unavailableSet() throws {
    let report = try HealthReport(SampleCell(down: [1, 2, 3]).overview, UnaskedLeader())
    #expect(report.text.contains("redundancy: 1 sets are waiting for a replica"))
    #expect(report.json.encoded().contains(#""seconds": null"#))
}

@Test("A muted code counts again when the mute expires")
func mutes() throws {
    var cell = SampleCell(down: [4])
    let end = Timestamp(nanoseconds: 60_000_000_000)
    cell.facts = CellFacts(muted: [.init(code: "SERVER_DOWN", until: end)])
    let muted = try HealthReport(cell.overview, UnaskedLeader())
    #expect(muted.level == .ok && metric("SERVER_DOWN", muted) == 0)
    #expect(muted.text.contains("SERVER_DOWN for 1 min more: currently present"))
    cell.facts.time = end
    #expect(try HealthReport(cell.overview, UnaskedLeader()).level == .warning)
}

@Test("Lost files are critical")
func lostFiles() throws {
    let losses = LostFiles(ranges: [SampleCell.lostRange])
    let report = try HealthReport(SampleCell().overview, UnaskedLeader(), losses: losses)
    #expect(report.level == .critical && metric("DATA_LOST", report) == 2)
    #expect(report.text.contains("1 file cannot be read in full: /lost"))
}

@Test("An unreachable cell has no quorum; any other failure is unknown")
func failures() {
    let unreachable = HealthReport(failure: MartletError(.unreachable, "no answer"))
    #expect(unreachable.level == .critical && metric("NO_QUORUM", unreachable) == 2)
    #expect(unreachable.text.hasPrefix("MARTLET CRITICAL: NO_QUORUM\n"))
    let denied = HealthReport(failure: MartletError(.denied, "wrong key"))
    #expect(denied.text == "MARTLET UNKNOWN: wrong key")
    #expect(denied.metrics.count == 1 && metric("UNKNOWN", denied) == 1)
    #expect(denied.json.encoded().contains(#""exit": 3, "redundancy": null, "findings": []"#))
}

@Test("A misspelled health code is refused")
func codes() throws {
    #expect(try HealthReport.code("SERVER_DOWN") == "SERVER_DOWN")
    #expect(throws: MartletError.self) { try HealthReport.code("SERVER_DWON") }
}
