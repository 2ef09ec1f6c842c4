// The stories of the scenario "stripes" in which replicas and stripes have different media.

import Base
import FileTree
import MasterState
import Wire

extension CodedCell {
    /// Four disks of each medium. The cell must detect that.
    static let mediaShape = Shape("2+1", servers: 8)

    func assignMedia() {
        for node in chunkServers.dropFirst(4) { node.disk.kind = .hdd }
    }

    /// Two disks of one medium are lost, and a disk of the other is then declared to have it.
    func loseMedium() {
        let (warm, scarce) = (Medium.allCases[random.below(2)], Medium.allCases[random.below(2)])
        let cold: Medium = warm == .ssd ? .hdd : .ssd
        perform(writer) { [self] _ in try create(2, length: 50_000) }
        code = shape.code
        let options = StorageOptions(
            code: shape.code, coldAfterSeconds: 10, media: warm, coldMedia: cold)
        perform(admin) { [self] _ in try submit(.setStorage(volume, options)) }
        withChaos(FaultKind.usual.filter { $0 != .rot }) {}
        awaitMedia(warm, cold)
        for _ in 0..<2 {
            let used = allFiles.flatMap(disks).filter { medium(of: $0) == scarce }
            guard let disk = used.first else {
                return expect(false, "media", "no \(scarce) is used")
            }
            destroy(node(of: disk))
            awaitRedundancy()
        }
        perform(writer) { [self] _ in try create(3, length: 50_000) }
        awaitRedundancy()
        wait(.seconds(5))
        let before = metadata?.cluster.lastSet
        wait(.seconds(15))
        expect(metadata?.cluster.lastSet == before, "media", "the leader keeps creating sets")
        guard let spare = chunkServers.first(where: { $0.disk.kind != scarce }) else { return }
        operate(.setMedium(disk(of: spare), scarce, isDetected: false))
        awaitMedia(warm, cold)
        reached.insert("lost-\(scarce == warm ? "replicas" : "shards")")
    }

    private func medium(of disk: DiskID) -> Medium? { metadata?.cluster.disk(disk)?.medium }

    /// The disks of a file's lowest layer.
    private func disks(of file: File) -> [DiskID] {
        (base(of: file)?.parts ?? []).flatMap {
            metadata?.cluster.set($0.set)?.configuration.members ?? []
        }
    }

    private func awaitMedia(_ warm: Medium, _ cold: Medium) {
        awaitRest()
        world.expect("media", within: .seconds(120), every: .seconds(1)) {
            allFiles.filter { file in
                let wanted = file.content.count > Limits.replicatedChunk ? cold : warm
                return disks(of: file).map(medium) != [wanted, wanted, wanted]
            }.map { "\($0.inode) is on \(disks(of: $0))" }
        }
    }

    /// A medium with too few disks costs no replica and no shard (E18).
    private func awaitRedundancy() {
        world.expect("media", within: .seconds(120), every: .seconds(1)) {
            allFiles.filter { disks(of: $0).count { !node(of: $0).isDestroyed } != 3 }
                .map { "\($0.inode) is on \(disks(of: $0))" }
        }
    }
}
