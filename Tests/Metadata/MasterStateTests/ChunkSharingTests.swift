// The chunks that `copy_file_range` shares (V34, V39).

import Base
import FileTree
import MasterState
import Testing

private let chunk = UInt64(Limits.chunk)

extension Cell {
    fileprivate mutating func file(_ name: String, in parent: InodeID, size: UInt64) -> InodeID {
        let file = create(name, in: parent, set: sets[0])
        for index in 0..<(size + chunk - 1) / chunk { _ = allocate(file, UInt32(index), [sets[0]]) }
        extend(file, to: size)
        return file
    }

    /// Returns the new size of the target, or the error of the step that has failed.
    fileprivate mutating func share(
        _ source: InodeID, with target: InodeID, from first: UInt32 = 0, to end: UInt64 = 9 * chunk
    ) -> Result<UInt64, FileError> {
        var request = ChunkShare(
            source: source, truncation: 0, target: target, first: first, end: end)
        var outcome = change(.volume(.freezeSource(request)))
        if case .opened(_, let layout) = outcome {
            request.truncation = layout.truncation
            outcome = change(.volume(.share(request)))
        }
        if case .failed(let error) = outcome { return .failure(error) }
        return .success(attributes(target)?.size ?? 0)
    }

    fileprivate func layers(of file: InodeID, _ index: UInt32) throws -> [ChunkID] {
        try metadata.tree.chain(of: file, index: index).layers.map(\.chunk)
    }
}

@Suite struct ChunkSharingTests {
    private func volume() -> VolumeCell {
        var volume = VolumeCell()
        volume.cell.expect(.done, .raise(format: Release.current.format))
        return volume
    }

    @Test("Whole chunks are shared, also in a cell without volumes, and outlast their source")
    func wholeChunks() throws {
        var cell = Cell()
        cell.expect(.done, .raise(format: Release.current.format))
        let source = cell.file("a", in: .root, size: 2 * chunk + 5)
        let (target, before) = (cell.file("b", in: .root, size: 0), cell.attributes(source))
        let stored = try (0..<3).map { try cell.layers(of: source, $0) }
        #expect(cell.share(source, with: target, to: chunk - 1) == .failure(.notSupported))
        #expect(cell.share(source, with: target, to: chunk + 9) == .success(chunk))
        #expect(cell.share(source, with: target) == .failure(.notSupported))
        #expect(cell.share(source, with: target, from: 1) == .success(2 * chunk + 5))
        #expect(cell.attributes(source) == before)
        cell.succeeds(.truncate(source, size: 0))
        #expect(try (0..<3).map { try cell.layers(of: target, $0) } == stored)
        cell.expectEqualTwins()
    }

    @Test("Sharing stops before a chunk with overwritten or truncated data (V39)")
    func hiddenData() {
        var volume = volume()
        let source = volume.cell.file("a", in: volume.root, size: 3 * chunk)
        let targets = ["b", "c"].map { volume.cell.file($0, in: .root, size: 0) }
        #expect(volume.cell.share(source, with: targets[0]) == .success(3 * chunk))
        _ = volume.cell.allocate(source, 1, [volume.cell.sets[0]])
        volume.cell.succeeds(.truncate(source, size: 3 * chunk - 1))
        #expect(volume.cell.share(source, with: targets[1]) == .success(chunk))
        for first in 1...2 as ClosedRange<UInt32> {
            #expect(
                volume.cell.share(source, with: targets[1], from: first) == .failure(.notSupported))
        }
    }

    @Test("A volume with another goal gets a copy, and the source is not frozen for it")
    func otherGoal() throws {
        var volume = volume()
        let source = volume.cell.file("a", in: .root, size: chunk)
        let target = volume.cell.create("b", in: volume.root)
        var settings = VolumeSettings()
        settings.goal = 1
        volume.cell.succeeds(.volume(.configure(volume.id, settings)))
        #expect(volume.cell.share(source, with: target) == .failure(.notSupported))
        #expect(try !volume.tree.layout(source, first: 0, count: 1).isLayered)
    }

    @Test("A key shares only what it can read, with what it can write")
    func keys() {
        var volume = volume()
        let home = volume.cell.create("home", in: volume.root, .directory, mode: 0o777)
        let outside = volume.cell.file("outside", in: volume.root, size: chunk)
        let secret = volume.cell.createOfRoot("secret", in: home, mode: 0o600)
        let readable = volume.cell.createOfRoot("readable", in: home, mode: 0o644)
        volume.cell.enter(ClientKey(id: 5, name: "app", root: home))
        let own = volume.cell.create("own", in: home)
        for (source, target, error) in [
            (outside, own, FileError.stale), (own, outside, .stale), (secret, own, .accessDenied),
            (own, readable, .accessDenied),
        ] {
            let request = ChunkShare(
                source: source, truncation: 0, target: target, first: 0, end: chunk)
            volume.cell.fails(error, .volume(.freezeSource(request)))
            volume.cell.fails(error, .volume(.share(request)))
        }
    }
}
