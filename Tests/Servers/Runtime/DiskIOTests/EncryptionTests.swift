// Encrypted disks, and the conversion of plain ones (S17).

import Base
import DiskIO
import Foundation
import LogStore
import Testing

private let key = StorageKey(fromCellKey: [1])
private let marker = Array("a name that a thief would grep. ".utf8)
private let content = Array(repeatElement(marker, count: 2_048).joined())
private let files: [DiskFile] = [.checkpoint(0), .segment(1), .segment(2)]
private let (start, size) = (8_192, 3 << 20)

extension TestFolder {
    fileprivate func stored(_ file: DiskFile) throws -> [UInt8] {
        Array(try Data(contentsOf: URL(fileURLWithPath: path + "/" + file.path)))
    }
    fileprivate func store(_ bytes: [UInt8], as file: DiskFile) throws {
        try Data(bytes).write(to: URL(fileURLWithPath: path + "/" + file.path))
    }

    /// Makes a disk whose files have `content` at `start`, and zeros elsewhere.
    fileprivate func fill(with key: StorageKey?) throws {
        let disk = try TestDisk(self, key: key)
        defer { disk.close() }
        var log = SegmentLog(
            LogConfiguration(
                cell: CellID(high: 1, low: 2), owner: .server(ServerID(rawValue: 3)),
                disk: DiskID(rawValue: 4), segmentSize: 1 << 20, hasCheckpoints: true))
        var outputs = log.start(disk.inventory)
        while case .disk(let effect)? = outputs.popLast() {
            outputs = log.completed(effect.operation, disk.run(effect), now: .zero)
        }
        for (index, file) in files.enumerated() {
            let number = DiskOperation(rawValue: 100 + 2 * UInt64(index))
            #expect(disk.run(.create(number, file, size: size)) == .done)
            let next = DiskOperation(rawValue: number.rawValue + 1)
            let write = DiskEffect.write(
                next, file, offset: start, pieces: [content[...]], durable: true)
            #expect(disk.run(write) == .done)
        }
    }

    fileprivate func read(_ file: DiskFile, _ ranges: [Range<Int>] = [0..<size]) throws -> [[UInt8]]
    {
        let disk = try TestDisk(self, key: key)
        defer { disk.close() }
        return try ranges.enumerated().map { index, range in
            let number = DiskOperation(rawValue: UInt64(index + 1))
            let effect = DiskEffect.read(
                number, file, offset: range.lowerBound, length: range.count)
            guard case .bytes(let bytes) = disk.run(effect) else { throw FileError.io }
            return Array(bytes)
        }
    }

    fileprivate func hasMarker() throws -> Bool {
        try FileManager.default.subpathsOfDirectory(atPath: path).contains {
            FileManager.default.contents(atPath: path + "/" + $0)?.range(of: Data(marker)) != nil
        }
    }
}

private let expected =
    [UInt8](repeating: 0, count: start) + content
    + [UInt8](repeating: 0, count: size - start - content.count)

struct EncryptionTests {
    @Test("No file has the content, no two pages are alike, and any range reads back")
    func readBack() throws {
        let (folder, other) = (TestFolder(), TestFolder())
        for disk in [folder, other] { try disk.fill(with: key) }
        #expect(try !folder.hasMarker())
        let pages = try [folder, other].flatMap { disk in
            try files.flatMap { file in
                let bytes = try disk.stored(file)
                return [start, start + 4_096].map { bytes[$0..<$0 + 4_096] }
            }
        }
        #expect(Set(pages).count == pages.count)
        var random = SeededRandom(seed: 1)
        let ranges = (0..<200).map { _ in
            let first = random.below(90_000)
            return first..<first + 1 + random.below(9_000)
        }
        for file in files.prefix(2) {
            #expect(try folder.read(file, ranges) == ranges.map { Array(expected[$0]) })
        }
    }

    @Test("The bytes of an encrypted page are those of AES-256-XTS with the documented keys")
    func format() throws {
        let folder = TestFolder()
        try folder.fill(with: nil)
        var superblock = try #require(try DiskEncryption.superblock(of: folder.path))
        superblock.seal = key.seal(salt: [UInt8](repeating: 7, count: DiskSeal.length))
        try folder.store(superblock.file, as: .superblock)
        let disk = try TestDisk(folder, key: key)
        let write = DiskEffect.write(
            DiskOperation(rawValue: 1), .segment(2), offset: start, pieces: [content[...]],
            durable: true)
        #expect(disk.run(write) == .done)
        disk.close()
        let page = Array(try folder.stored(.segment(2))[start + 4_096..<start + 8_192])
        #expect(
            Digest(sha256: page).bytes.hexadecimal
                == "ab3ae1c27aef5a45648164e9525be96d09a747db764bacf15d68e16b38275685")
    }

    @Test("A sector that a crash has left unwritten reads as zeros, and rot stays in its 16 bytes")
    func damage() throws {
        let folder = TestFolder()
        try folder.fill(with: key)
        let (torn, rotten) = (start + 1_024..<start + 2_048, start + 5_008..<start + 5_024)
        for file in files.prefix(2) {
            var bytes = try folder.stored(file)
            bytes.replaceSubrange(torn, with: repeatElement(0, count: torn.count))
            bytes[rotten.lowerBound + 3] ^= 1
            try folder.store(bytes, as: file)
            var (found, wanted) = (try folder.read(file)[0], expected)
            #expect(found[rotten] != wanted[rotten])
            found.replaceSubrange(rotten, with: wanted[rotten])
            wanted.replaceSubrange(torn, with: repeatElement(0, count: torn.count))
            #expect(found == wanted)
        }
    }

    @Test("A disk is refused without its key, and a plain one stays plain")
    func keys() throws {
        let (folder, plain) = (TestFolder(), TestFolder())
        try folder.fill(with: key)
        for wrong in [nil, StorageKey(fromCellKey: [2])] {
            #expect(throws: StorageError.wrongKey(path: folder.path, isMissing: wrong == nil)) {
                try TestDisk(folder, key: wrong)
            }
        }
        try plain.fill(with: nil)
        #expect(try plain.read(.segment(1)) == [expected])
    }

    @Test("A conversion that stops after any step keeps the data, and no server opens its disk")
    func conversion() throws {
        for steps in 0... {
            let folder = TestFolder()
            try folder.fill(with: nil)
            func convert(within limit: Int) throws(StorageError) -> Bool {
                var (conversion, left) = (try DiskConversion(of: folder.path), limit)
                return try conversion.run(with: key) { _ in
                    left -= 1
                    return left >= 0
                }
            }
            let isDone = (try? convert(within: steps)) == true
            if !isDone {
                #expect(throws: StorageError.unfinishedEncryption(path: folder.path)) {
                    try TestDisk(folder, key: key)
                }
            }
            #expect(try convert(within: .max) == !isDone)
            #expect(try !folder.hasMarker())
            for file in files { #expect(try folder.read(file) == [expected]) }
            if isDone { return #expect(steps == 3 * files.count) }
        }
    }
}
