// Random messages of erasure coding.

import Base
import Wire

extension Samples {
    private mutating func code() -> ErasureCode {
        ErasureCode.all[random.below(ErasureCode.all.count)]
    }

    private mutating func options() -> StorageOptions {
        let codes: [ErasureCode??] = [.none, .some(nil), code()]
        return StorageOptions(
            code: codes[random.below(3)], coldAfterSeconds: flag() ? 10 : nil,
            media: flag() ? .ssd : nil, coldMedia: flag() ? .some(nil) : .hdd)
    }

    private mutating func codedLayer() -> ChunkLayer {
        let (code, length) = (code(), UInt32(1 + random.below(Limits.chunk)))
        var layer = ChunkLayer(
            chunk: chunk(), set: name(),
            bounds: LayerBounds(truncation: number(), length: length, isFrozen: true))
        layer.stripe = Stripe(
            name(), code: code, length: length, columns: (0..<code.width).map { _ in name() })
        return layer
    }

    mutating func codingChanges() -> [Change] {
        let stored = StoredStripe(
            layer: chunk(), stripe: name(), group: name(),
            numbers: list { SetNumber(set: $0.name(), number: $0.name()) })
        var bypass = LayerBypass(
            target: chunk(), skipped: [chunk()], next: nil,
            number: SetNumber(set: name(), number: name()))
        bypass.stripe = StripeID(rawValue: 9)
        let changes: [VolumeChange] = [
            .setStorage(name(), options()), .freezeCold(name()),
            .beginEncoding(chunk(), group: name()), .finishEncoding(stored),
            .cancelEncoding(chunk(), name()), .moveStripe(stored), .bypass(bypass),
        ]
        return changes.map(Change.volume)
    }

    mutating func codingReplies() -> [MetadataReply] {
        let group = GroupStatus(
            id: name(), code: code(),
            columns: list {
                GroupStatus.Column(
                    set: $0.name(), disk: $0.name(), isSound: $0.flag(), isGivenUp: $0.flag())
            },
            stripes: number(), replacement: flag() ? name() : nil)
        var facts = StorageFacts()
        (facts.isEnabled, facts.codedBytes, facts.degraded) = (flag(), number(), [group])
        (facts.hardDisks, facts.separatesMedia, facts.foreign) = ([name()], flag(), [name()])
        facts.blocked = [StorageFacts.BlockedVolume(path: bytes(), code: code(), obstacle: .full)]
        let volume = VolumeStorage(
            volume: name(), options: options(), effective: options(),
            codedBytes: number(), obstacle: flag() ? .tooFewDisks : nil)
        var report = StorageReport(
            isEnabled: flag(), hosts: [[.ssd, .hdd], [.hdd]], countsServers: flag(), cellGoal: 3,
            deletions: DeletionProgress(
                applied: name(), unpinned: name(), hasUnordered: flag(), lastOrder: number(),
                oldestOrder: nil), volumes: [volume])
        if flag() { report.supplement = .init(racks: [1, number()], misplaced: [name()]) }
        let jobs: [LayerJob] = [
            .freeze(name(), index: number()), .encode(chunk()),
            .rebuild(codedLayer(), into: codedLayer()),
        ]
        return [
            .outcome(.encoding(codedLayer(), into: codedLayer())), .cell(.storage(facts)),
            .cell(.groups([group])), .volume(.storage(report)), .volume(.isInUse(flag())),
            .volume(.jobs(jobs, isSweeping: flag())), .volume(.paths([bytes()], next: 7)),
        ]
    }
}
