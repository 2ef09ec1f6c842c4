// Reports about sets, servers and settings, and the formatting that they share.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Test("JSON fields keep their order, and nil is null")
func jsonFields() {
    let first = JSON(["z": 1, "a": String?.none, "list": [UInt64.max]])
    let text = (first + JSON(["nested": JSON(["on": true])])).encoded()
    #expect(text == #"{"z": 1, "a": null, "list": [18446744073709551615], "nested": {"on": true}}"#)
}

@Test("Explain names a repair and what it is waiting for")
func explainSet() throws {
    let task = TaskStatus(
        kind: .repair, from: nil, to: nil, percent: 0, waits: .absent(seconds: 30))
    let report = try ExplainReport(
        "7", SampleCell(down: [3], members: [1, 2], task: task).overview, UnaskedLeader())
    let text = report.text { $0 }
    #expect(text.hasPrefix("set 7, epoch 1: 2 of 3 replicas; serving"))
    #expect(text.contains("server-3: is on a server that is down"))
    #expect(text.contains("in progress: adding a replica; waiting for the missing disk"))
    #expect(report.json.encoded().hasPrefix(#"{"schema": 1, "id": 7, "epoch": 1, "#))

    let held = TaskStatus(kind: .repair, from: nil, to: nil, percent: 0, waits: .held(.notOrdered))
    let restored = try ExplainReport("7", SampleCell(task: held).overview, UnaskedLeader())
    #expect(restored.text { $0 }.contains("waiting for the restore to finish (martlet meta adopt"))
}

@Test("Explain finds a server by name, and refuses unknown subjects")
func explainServer() throws {
    let overview = SampleCell().overview
    let text = try ExplainReport("server-1", overview, UnaskedLeader()).text { $0 }
    #expect(text.contains("1 sets have a replica here; primary of 1"))
    for subject in ["8", "server-5"] {
        #expect(throws: MartletError.self) { try ExplainReport(subject, overview, UnaskedLeader()) }
    }
}

@Test("Servers can be stopped only if every set keeps enough intact replicas")
func stopping() throws {
    func problem(_ names: [String], down: Set<UInt64> = []) throws -> String? {
        let overview = SampleCell(down: down).overview
        let servers = try overview.servers(named: names)
        return try StopReport(overview, stopping: servers, UnaskedLeader()).problem
    }
    #expect(try problem(["server-1", "server-4"]) == nil)
    #expect(
        try problem(["server-1", "server-2"])?.contains("1 intact replicas but needs 2") == true)
    #expect(try problem(["server-1"], down: [2]) != nil)
    let pair = SampleCell(members: [1, 2], goal: 2).overview
    let report = try StopReport(pair, stopping: pair.servers(named: ["server-1"]), UnaskedLeader())
    #expect(report.problem?.contains("raise the goal of the volumes with goal 2") == true)
}

@Test("Loss cannot be accepted while an intact replica is available")
func lossPlan() {
    #expect(throws: MartletError.self) { try LossPlan(set: 7, SampleCell(down: [1, 2]).overview) }
}

@Test("Settings are parsed within their limits")
func settings() throws {
    #expect(try SettingName.goal.operation("2") == .setGoal(2))
    #expect(try SettingName.balance.operation("15%") == .configure(CellSettings(balance: 15)))
    #expect(
        try SettingName.repairDelay.operation("2m") == .configure(CellSettings(repairDelay: 120)))
    let invalid: [(SettingName, String)] = [
        (.goal, "0"), (.balance, "101"), (.journal, "yes"), (.repairDelay, "8d"),
        (.trashHours, "-1"),
    ]
    for (name, value) in invalid {
        #expect(throws: MartletError.self) { try name.operation(value) }
    }
    #expect(SettingsReport(SampleCell().overview, only: .goal).text == "3")
}

@Test("Chunk numbers and long lists are abridged")
func abridging() {
    #expect(FileLocations.ranges([0, 1, 2, 3, 7]) == "0-3, 7")
    #expect(FileLocations.ranges([0, 2, 4, 6, 8]) == "0, 2, 4, 6, …")
    #expect(abridged(["a", "b", "c"], to: 2) == "a, b and 1 more")
    #expect(Amounts.human(1_536) == "1.5 KiB" && Amounts.duration(3_900) == "1 h 5 min")
}

@Test("The tables of top share the lines of a screen")
func topLayout() {
    #expect(TopTable.share(100, among: [5, 5, 5]) == [5, 5, 5])
    #expect(TopTable.share(12, among: [20, 20, 20]) == [6, 3, 3])
    #expect(TopTable.share(12, among: [2, 20, 20]) == [2, 5, 5])
}
