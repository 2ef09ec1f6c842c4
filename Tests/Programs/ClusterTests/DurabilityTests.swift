// What a mount with default options stores or refuses (K46, K51, K52).

import Testing

@Suite(.serialized) struct DurabilityTests {
    @Test("Closed files outlive a mount that is killed after sync, in both modes")
    func syncs() throws {
        try Cell.with(mounted: false) { try $0.check("durability.syncs") }
    }

    @Test("A second mount cannot open a database in WAL mode, and nobody sets system attributes")
    func refusals() throws { try checkOnTwoMounts("durability.refusals") }

    @Test("On a full cell, a write fails or is stored")
    func full() throws {
        try Cell.with(["--capacity", "96M"]) { try $0.check("durability.full") }
    }
}
