// What `health` and `volume list` say about the metadata of volumes.

import Base
import MartletAdmin
import MartletKit
import Testing
import Wire

private let size = VolumeMetadata(live: 1 << 20, history: 2 << 20, limit: 3 << 20)
private let holder = SpaceFacts.Holder(path: Array("/db".utf8), metadata: size)

@Test("Findings about the masters' memory name the largest volumes and the remedy")
func metadataOfMasters() throws {
    var overview = SampleCell().overview
    (overview.space.warning, overview.space.largest) = (.memory, [holder])
    for head in ["WARNING: MASTERS_NEARLY_FULL", "CRITICAL: MASTERS_FULL"] {
        let text = try HealthReport(overview, UnaskedLeader()).text
        #expect(text.hasPrefix("MARTLET \(head)\n") && text.contains("martlet snapshot remove"))
        #expect(text.contains("/db with 3.0 MiB (2.0 MiB for snapshots"))
        (overview.space.warning, overview.space.shortage) = (nil, .memory)
    }
}

@Test("Health and the list show a volume at its metadata limit")
func metadataLimit() throws {
    var overview = SampleCell().overview
    overview.space.limited = [holder]
    let health = try HealthReport(overview, UnaskedLeader())
    #expect(health.text.hasPrefix("MARTLET WARNING: VOLUME_METADATA_LIMIT\n"))
    #expect(health.text.contains("EDQUOT") && health.text.contains("--metadata SIZE"))
    #expect(health.text.contains("enclosing"))
    #expect(health.json.encoded().contains(#""subjects": ["volume /db"]"#))

    let volume = Volume(id: VolumeID(rawValue: 1), root: .root, parent: .none)
    var status = VolumeStatus(volume, path: holder.path)
    (status.volume.state, status.metadata) = (.active, size)
    let list = VolumeReport([status])
    #expect(list.text({ $0 }).contains("3.0 MiB of 3.0 MiB  active, at its metadata limit"))
    #expect(list.json.encoded().contains(#""metadata_bytes": 3145728"#))
}
