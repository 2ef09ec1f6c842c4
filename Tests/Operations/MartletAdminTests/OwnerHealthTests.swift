// What `health` says about users and groups near their limits.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

@Test("Owners near their limits are one notice, which changes neither the level nor the headline")
func crowdedOwners() throws {
    let usage = OwnerUsage(
        .user(61_001), used: VolumeUsage(bytes: 95), own: OwnerQuota(),
        limit: VolumeUsage(bytes: 100, files: .max))
    let home = VolumeOwners(
        path: Array("/home".utf8), used: .zero, quota: .unlimited, owners: [usage])
    var overview = SampleCell().overview
    overview.owners = CrowdedOwners([home], count: 500)
    let alone = try HealthReport(overview, UnaskedLeader())
    #expect(alone.level == .ok && alone.text.hasPrefix("MARTLET OK\nNOTICE OWNER_NEARLY_FULL"))
    #expect(alone.text.contains("user 61001 in /home uses 95 % of its quota; 499 more"))

    overview.space.warning = .memory
    let both = try HealthReport(overview, UnaskedLeader())
    #expect(both.text.hasPrefix("MARTLET WARNING: MASTERS_NEARLY_FULL\nWARNING"))
    #expect(both.level == .warning && both.text.contains("OWNER_NEARLY_FULL"))
}
