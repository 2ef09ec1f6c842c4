// Copies of directories that others may change: how long a client relies on one (K17).

import Base
import ClientPure
import Testing

@Suite struct DirectoryCopiesTests {
    private let directory = InodeID(rawValue: 9)
    private let file = Attributes(inode: InodeID(rawValue: 10), kind: .file, mode: 0o644)
    private let name = Array("file".utf8)

    private func expect(
        _ copies: DirectoryCopies, _ seconds: Int64, _ isFound: Bool,
        _ location: SourceLocation = #_sourceLocation
    ) {
        var copies = copies
        let found = copies.lookup(directory, name, now: .zero + .seconds(seconds))
        #expect(found == (isFound ? .success(file) : nil), sourceLocation: location)
    }
    /// A copy of the directory, from the leadership 7.
    private func copied(_ copies: inout DirectoryCopies) throws {
        let wish = copies.beginRequest(for: directory)
        let returned = copies.endRequest(try #require(wish), [grant], now: .zero)
        #expect(returned == [])
    }
    private var grant: (Attributes, DirectoryContent) {
        let entry = DirectoryEntry(
            cookie: 3, name: name, inode: file.inode, kind: .file, attributes: file)
        let known = KnownName(entry: entry, layout: nil, target: [], extended: [])
        let content = DirectoryContent(names: [known], atEnd: true, nextCookie: 4, extended: [])
        let attributes = Attributes(inode: directory, kind: .directory, mode: 0o755)
        return (attributes, content)
    }

    @Test(
        "A copy answers for two seconds after the leader was asked, until others want to change it")
    func term() throws {
        var copies = DirectoryCopies(of: SessionID(rawValue: 7))
        let isEarly = copies.beginRequest(for: directory) != nil
        #expect(!isEarly)
        var gone = copies.heard(7, [], asked: .zero, now: .zero)
        #expect(gone == [])
        try copied(&copies)
        expect(copies, 1, true)
        expect(copies, 2, false)
        // It was silent, and nobody wanted to change anything.
        let later = Instant.zero + .seconds(3)
        gone = copies.heard(7, [], asked: later, now: later)
        #expect(gone == [])
        expect(copies, 4, true)
        gone = copies.heard(7, [directory], asked: later, now: later)
        #expect(gone == [directory])
        expect(copies, 4, false)
    }

    @Test("A lease without entries answers only for the directory, until the entries follow")
    func withoutEntries() throws {
        var copies = DirectoryCopies(of: SessionID(rawValue: 7))
        _ = copies.heard(7, [], asked: .zero, now: .zero)
        let wish = copies.beginRequest(for: directory, hasEntries: false)
        let empty = DirectoryContent(names: [], atEnd: true, nextCookie: 4, extended: [])
        let gone = copies.endRequest(try #require(wish), [(grant.0, empty)], now: .zero)
        #expect(gone == [] && copies.serves(directory))
        expect(copies, 1, false)
        let page = copies.readDirectory(
            directory, after: 0, limit: 9, withAttributes: false, now: .zero)
        #expect(page == nil)
        let again = copies.beginRequest(for: directory, hasEntries: false)
        #expect(again == nil)
        try copied(&copies)
        expect(copies, 1, true)
    }

    @Test("A copy goes with a change of this client, with the leader, and when nobody needs it")
    func going() throws {
        var copies = DirectoryCopies(of: SessionID(rawValue: 7))
        _ = copies.heard(7, [], asked: .zero, now: .zero)
        try copied(&copies)
        let change = Change.setAttributes(file.inode, AttributeChanges())
        var gone = copies.drop(touchedBy: change)
        #expect(gone == [directory])
        expect(copies, 1, false)
        try copied(&copies)
        expect(copies, 1, true)
        _ = copies.heard(8, [], asked: .zero, now: .zero)
        expect(copies, 1, false)
        #expect(copies.count == 0)
        try copied(&copies)
        let later = Instant.zero + .seconds(9)
        gone = copies.heard(8, [], asked: later, now: later)
        #expect(gone == [directory])

        // A reply may contain a lease that was recalled meanwhile, even one that was not requested.
        let wish = copies.beginRequest(for: .root)
        _ = copies.heard(8, [directory], asked: later, now: later)
        gone = copies.endRequest(try #require(wish), [grant], now: later)
        #expect(gone == [directory])
        expect(copies, 9, false)
    }
}
