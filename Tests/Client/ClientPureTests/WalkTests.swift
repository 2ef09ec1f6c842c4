// The prediction of tree walks, and the cached directories of snapshots.

import Base
import ClientPure
import Testing

private func inode(_ number: Int) -> InodeID { InodeID(rawValue: UInt64(number)) }

/// Directory N has the files 1,000 N to 1,000 N + 999.
private struct Reader {
    var predictor = WalkPredictor()
    var now = Instant.zero
    var predicted: Set<InodeID> = []
    var (misses, listings) = (0, 0)

    init(listing directories: Range<Int>) {
        for number in directories { predictor.noteListing(of: inode(number), subdirectories: []) }
    }

    mutating func open(_ number: Int, after pause: Interval = .milliseconds(1)) {
        now = now + pause
        if predicted.remove(inode(number)) == nil { misses += 1 }
        var listed = 0
        let position = WalkPosition(inode(number), in: inode(number / 1_000))
        let size: CachedSize = { _ in 1_000 }
        let files = predictor.noteOpen(position, isCached: false, now: now, size: size) {
            directory in
            listed += 1
            return (0..<1_000).map {
                let file = inode(Int(directory.rawValue) * 1_000 + $0)
                return DirectoryEntry(cookie: file.rawValue, name: [], inode: file, kind: .file)
            }
        }
        predicted.formUnion(files)
        listings += listed
    }
}

@Suite struct WalkTests {
    @Test("Of walks that begin together, two wait for three files and the others for nine")
    func interleaved() {
        var reader = Reader(listing: 1..<5)
        for file in 0..<200 { for walk in 1..<5 { reader.open(walk * 1_000 + file) } }
        #expect(reader.misses == 2 * 3 + 2 * 9)
        #expect(reader.predicted.count <= 4 * WalkPredictor.largestWindow)
    }

    @Test("Opens in an unlisted directory cost no listing")
    func unlisted() {
        var reader = Reader(listing: 2..<3)
        for file in 1_000..<1_100 { reader.open(file) }
        #expect(reader.listings == 0 && reader.predicted.isEmpty)
    }

    @Test("A slow reader is at most four seconds behind its predictions")
    func slow() {
        var reader = Reader(listing: 1..<2)
        for file in 1_000..<1_200 {
            reader.open(file, after: .milliseconds(200))
            #expect(reader.predicted.count <= 20)
        }
        #expect(reader.misses == 3)
    }

    @Test("A random reader of many directories rarely sorts one")
    func shuffled() {
        var (reader, random) = (Reader(listing: 1..<501), SeededRandom(seed: 1))
        for _ in 0..<3_000 { reader.open(1_000 + random.below(500_000)) }
        #expect(reader.listings < 200 && reader.predicted.isEmpty)
    }

    @Test("A shuffled reader of one directory finds most files fetched")
    func scattered() {
        var (reader, random) = (Reader(listing: 2..<3), SeededRandom(seed: 1))
        var rest = Array(1_000..<2_000)
        while !rest.isEmpty { reader.open(rest.remove(at: random.below(rest.count))) }
        #expect(reader.misses < 400 && reader.listings < 25 && reader.predicted.isEmpty)
    }

    @Test("After unused files, a short run begins no walk")
    func unused() {
        var reader = Reader(listing: 1..<2)
        for file in 1_000..<1_003 { reader.open(file) }
        #expect(reader.predicted.count == 8)
        reader.predictor.noteUnused(exchange(&reader.predicted, with: []), now: reader.now)
        for file in 1_500..<1_508 { reader.open(file) }
        #expect(reader.predicted.isEmpty)
    }

    @Test("A directory of a snapshot that exceeds the cache is listed whole, within the bound")
    func largeSnapshotDirectory() throws {
        var copies = SnapshotCopies(bound: 10_000)
        for start in stride(from: 0, to: 200, by: 10) {
            let (top, cookie) = (inode(1_000), UInt64(start))
            #expect(copies.page(of: top, after: cookie, limit: 99, withAttributes: true) == nil)
            let entries = (start + 1...start + 10).map {
                SnapshotEntry(
                    cookie: UInt64($0), name: [UInt8($0)],
                    attributes: Attributes(inode: inode($0), kind: .file, mode: 0))
            }
            let listing = SnapshotListing(
                directory: top, after: cookie, entries: entries, atEnd: start == 190)
            copies.insert([listing])
            let page = copies.page(of: top, after: cookie, limit: 99, withAttributes: true)
            #expect(page?.entries.map(\.name) == entries.map(\.name))
            #expect(page?.atEnd == listing.atEnd)
            #expect(copies.entry(of: inode(start + 2)) == entries[1])
            #expect(copies.entry(named: entries[1].name, in: top) == entries[1])
            #expect(copies.weight <= 10_000 + listing.weight)
        }
        #expect(copies.entry(of: inode(1)) == nil)
    }
}
