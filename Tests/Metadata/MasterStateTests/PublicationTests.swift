// Publications, conditional removals and clones of live files (K37, K38, V34, V35).

import Base
import FileTree
import MasterState
import Testing

private let tag = [UInt8](name: "user.tag")

extension NamePlace {
    fileprivate init(_ parent: InodeID, _ name: String) {
        self.init(parent: parent, name: [UInt8](name: name))
    }
}

extension Change {
    /// Publishes a file of 100 bytes that no `extend` has reported.
    fileprivate static func publish(
        _ file: InodeID, as name: String, in parent: InodeID,
        _ adjust: (inout Publication) -> Void = { _ in }
    ) -> Change {
        var new = Publication(
            parent: parent, user: 0, group: 0, name: [UInt8](name: name), attribute: tag,
            value: [1], size: 100, modified: Timestamp(nanoseconds: 5), freezes: true)
        adjust(&new)
        let end = FileEnd(inode: file, end: 100, truncation: 0, modified: .zero)
        return .publish(Publishing(new, file: end))
    }
}

extension VolumeCell {
    fileprivate static func current(_ configure: (inout VolumeSettings) -> Void = { _ in }) -> Self
    {
        var volume = VolumeCell(configure)
        volume.cell.expect(.done, .raise(format: Release.current.format))
        return volume
    }
    fileprivate mutating func nameless(in parent: InodeID? = nil) -> InodeID {
        cell.create("", in: parent ?? root, set: cell.sets[0])
    }
    @discardableResult fileprivate mutating func put(
        _ name: String, in parent: InodeID? = nil, _ adjust: (inout Publication) -> Void = { _ in }
    ) -> InodeID {
        let file = nameless(in: parent)
        #expect(cell.change(.publish(file, as: name, in: parent ?? root, adjust)).isSuccess)
        return file
    }
    fileprivate func version(of file: InodeID) throws -> FileEnd {
        let found = try tree.attributes(of: file)
        return FileEnd(
            inode: file, end: found.size,
            truncation: try tree.layout(file, first: 0, count: 0).truncation,
            modified: found.modified)
    }
}

@Suite struct PublicationTests {
    @Test("Each change of the content raises the size or the content version (K43)")
    func contentVersions() throws {
        var volume = VolumeCell.current()
        let file = volume.cell.create("a", in: volume.root, set: volume.cell.sets[0])
        volume.cell.extend(file, to: 10)
        volume.cell.succeeds(.setExtendedAttribute(file, name: tag, value: [1], flags: []))
        volume.cell.extend(file, to: 20)
        #expect(volume.tree.contentVersion(of: file) == 0)
        #expect(try !volume.tree.attributes(of: file).flags.contains(.rewritten))
        volume.cell.extend(file, to: 20)
        #expect(try volume.tree.attributes(of: file).flags.contains(.rewritten))
        volume.cell.succeeds(.truncate(file, size: 5))
        #expect(volume.tree.contentVersion(of: file) == 2)
        volume.cell.expectEqualTwins()
    }

    @Test("A removal can spare the directory of a key, and a publication can mark a directory")
    func directoryConditions() throws {
        var volume = VolumeCell.current()
        let directory = volume.cell.create("d", in: volume.root, .directory)
        volume.cell.succeeds(.operate(.allow(ClientKey(id: 7, name: "app", root: directory))))
        var removal = Removal(NamePlace(volume.root, "d"), if: .any)
        removal.sparesKeys = true
        volume.cell.fails(.inUse, .remove(removal))
        let seen = try volume.tree.attributes(of: directory).changed
        let mark = Publication(
            parent: volume.root, user: 0, group: 0, name: [UInt8](name: "d"),
            condition: .unchanged(directory, changed: seen), attribute: tag, value: [1])
        volume.cell.succeeds(.publish(Publishing(mark, file: nil)))
        #expect(volume.cell.change(.publish(Publishing(mark, file: nil))) == .unmet)
        #expect(try volume.tree.extendedAttribute(directory, tag) == [1])
        volume.cell.succeeds(.operate(.revoke("app")))
        volume.cell.succeeds(.remove(removal))
    }

    @Test("A condition fails after any change of the inode, and for another inode")
    func conditions() throws {
        var volume = VolumeCell.current()
        let (file, next) = (volume.put("a"), volume.nameless())
        let seen = try volume.tree.attributes(of: file).changed
        volume.cell.succeeds(.setExtendedAttribute(file, name: tag, value: [2], flags: []))
        let (place, old) = (
            NamePlace(volume.root, "a"), NameCondition.unchanged(file, changed: seen)
        )
        #expect(
            volume.cell.change(.publish(next, as: "a", in: volume.root) { $0.condition = old })
                == .unmet)
        #expect(volume.cell.change(.remove(Removal(place, if: old))) == .unmet)
        volume.cell.fails(
            .exists, .publish(next, as: "a", in: volume.root) { $0.condition = .absent })
        let present = try volume.tree.attributes(of: file).changed
        #expect(
            volume.cell.change(.remove(Removal(place, if: .unchanged(next, changed: present))))
                == .unmet)
        #expect(
            volume.cell.change(.remove(Removal(place, if: .unchanged(file, changed: present))))
                == .done)
    }

    @Test("A change raises a ctime that a journal has set to that change's log time")
    func equalTimes() throws {
        var cell = Cell.withJournals()
        cell.expect(.done, .raise(format: Release.current.format))
        let file = cell.create("file", in: try cell.held("own").inode)
        let (ahead, mark) = (
            cell.now + .seconds(1),
            Change.setExtendedAttribute(file, name: tag, value: [], flags: [])
        )
        #expect(cell.change(.journal([JournalEntry(time: ahead, change: mark)])) == .done)
        cell.now = ahead + Interval(nanoseconds: -1)
        cell.succeeds(mark)
        #expect(cell.metadata.time == ahead)
        #expect(try cell.metadata.tree.attributes(of: file).changed > ahead)
    }

    @Test("Neither a late size update nor outdated data changes a publication")
    func lateWrites() throws {
        var volume = VolumeCell.current()
        let file = volume.put("a") { $0.freezes = false }
        let published = try volume.tree.attributes(of: file)
        _ = volume.cell.change(
            .extend([FileEnd(inode: file, end: 200, truncation: 0, modified: volume.cell.now)]))
        #expect(volume.cell.attributes(file) == published && published.modified.nanoseconds == 5)

        let cut = volume.nameless()
        volume.cell.extend(cut, to: 50)
        volume.cell.succeeds(.truncate(cut, size: 10))
        #expect(!volume.cell.change(.publish(cut, as: "b", in: volume.root)).isSuccess)
        // A chunk cannot be frozen before its truncation is confirmed.
        let end = FileEnd(inode: cut, end: 0, truncation: 0, modified: .zero)
        let new = Publication(
            parent: volume.root, user: 1, group: 1, name: [98], attribute: tag, size: 10,
            freezes: true)
        #expect(volume.cell.change(.publish(Publishing(new, file: end))) == .retry)
        #expect(volume.find("b") == nil)
    }

    @Test("A refused publication creates no directory")
    func refusals() {
        var volume = VolumeCell.current { $0.quota = VolumeUsage(bytes: .max, files: 4) }
        let (file, root) = (volume.nameless(), volume.root)
        func nested(_ count: Int, _ adjust: (inout Publication) -> Void = { _ in }) -> Change {
            .publish(file, as: "f", in: root) {
                $0.directories = Array(
                    repeating: NewDirectory(name: [100], mode: 0o755), count: count)
                adjust(&$0)
            }
        }
        volume.cell.fails(.quota, nested(3))
        volume.cell.fails(.invalid, nested(2) { $0.size = 101 })
        volume.cell.fails(.invalid, nested(2) { $0.attribute = [UInt8](name: "trusted.x") })
        volume.cell.fails(.invalid, nested(2) { $0.directories[1].name = [46, 46] })
        volume.cell.fails(.notFound, nested(2) { $0.staged = NamePlace(root, "none") })
        volume.cell.fails(.crossDevice, .publish(file, as: "f", in: .root))
        volume.cell.fails(.inUse, .remove(Removal(NamePlace(.root, "v"), if: .any)))
        var flags = AttributeChanges()
        for flag in [InodeFlags.immutable, []] {
            flags.flags = flag
            volume.cell.succeeds(.setAttributes(root, flags))
            if flag == .immutable { volume.cell.fails(.notPermitted, nested(2)) }
        }
        let owner = volume.cell.session
        volume.cell.session = volume.cell.open(nonce: 2)
        volume.cell.fails(.stale, nested(2))
        volume.cell.session = owner
        volume.cell.succeeds(nested(2))
        #expect(volume.find("d/d/f") == file)

        var older = VolumeCell()
        older.cell.fails(.notSupported, .publish(older.nameless(), as: "f", in: older.root))
        older.cell.fails(.notSupported, .remove(Removal(NamePlace(older.root, "f"), if: .any)))
    }

    @Test("Only scratch files and empty directories leave no deleted file on request")
    func deletedFiles() {
        var volume = VolumeCell.current()
        let root = volume.root
        for (name, kept) in [("data.tmp", 0), ("data", 3)] {
            volume.put(name)
            volume.put(name) { $0.keepsReplaced = false }
            volume.put("other-" + name) { $0.staged = NamePlace(root, name) }
            volume.put(name)
            volume.cell.succeeds(
                .remove(Removal(NamePlace(root, name), if: .any, keepsDeleted: false)))
            #expect(volume.tree.deleted.count == kept)
        }
        let staged = volume.cell.create("staged", in: root)
        volume.cell.succeeds(
            .publish(staged, as: "other-data.tmp", in: root) {
                $0.staged = NamePlace(root, "staged")
            })
        #expect(volume.tree.deleted.count == 4 && volume.cell.attributes(staged)?.links == 1)
        // The second directory is needed for the path of its deleted file.
        for (name, kept) in [("empty", 4), ("used", 6)] {
            let directory = volume.cell.create(name, in: root, .directory)
            if name == "used" {
                volume.put("f", in: directory)
                volume.cell.succeeds(.remove(Removal(NamePlace(directory, "f"), if: .any)))
            }
            volume.cell.succeeds(
                .remove(Removal(NamePlace(root, name), if: .any, keepsDeleted: false)))
            #expect(volume.tree.deleted.count == kept)
        }
    }

    @Test("A live file is cloned only without writable chunks")
    func clones() throws {
        var volume = VolumeCell.current()
        let (frozen, writable) = (volume.put("a"), volume.put("b") { $0.freezes = false })
        let (inside, outside) = (volume.nameless(), volume.nameless(in: .root))
        func clone(_ source: InodeID, into target: InodeID) throws -> Change {
            .volume(.cloneContent(try volume.version(of: source), into: target))
        }
        volume.cell.fails(.notSupported, try clone(writable, into: inside))
        volume.cell.fails(
            .invalid, try clone(frozen, into: volume.cell.create("c", in: volume.root)))
        var outdated = try volume.version(of: frozen)
        outdated.truncation -= 1
        #expect(volume.cell.change(.volume(.cloneContent(outdated, into: inside))) == .unmet)
        volume.cell.succeeds(try clone(frozen, into: inside))
        #expect(volume.tree.volumes.used(in: volume.id).bytes == 300)
        volume.cell.succeeds(try clone(frozen, into: outside))
        let layers = try [frozen, inside, outside].map {
            try volume.tree.chain(of: $0, index: 0).layers
        }
        #expect(Set(layers).count == 1 && layers[0].count == 1)
    }

    @Test("A key publishes, removes and clones only within its rights")
    func keys() throws {
        var volume = VolumeCell.current()
        let home = volume.cell.create("home", in: volume.root, .directory, mode: 0o777)
        let closed = volume.cell.createOfRoot("closed", in: home, .directory, mode: 0o755)
        _ = volume.cell.createOfRoot("root.tmp", in: home, mode: 0o644)
        let secret = volume.cell.createOfRoot("secret", in: home, mode: 0o600)
        let foreign = volume.put("foreign")
        volume.cell.enter(ClientKey(id: 5, name: "app", root: home))
        let file = volume.nameless(in: home)
        let (outside, protected) = (NamePlace(volume.root, "foreign"), NamePlace(home, "root.tmp"))
        volume.cell.fails(.stale, .publish(file, as: "f", in: volume.root))
        volume.cell.fails(.stale, .publish(file, as: "f", in: home) { $0.staged = outside })
        volume.cell.fails(.stale, .remove(Removal(outside, if: .any)))
        volume.cell.fails(
            .stale, .volume(.cloneContent(try volume.version(of: foreign), into: file)))
        volume.cell.fails(
            .accessDenied, .volume(.cloneContent(try volume.version(of: secret), into: file)))
        volume.cell.fails(.accessDenied, .publish(file, as: "f", in: closed))
        volume.cell.fails(
            .notPermitted, .publish(file, as: "f", in: home) { $0.staged = protected })
        volume.cell.fails(
            .notPermitted, .publish(file, as: "root.tmp", in: home) { $0.keepsReplaced = false })
        volume.cell.fails(.notPermitted, .remove(Removal(protected, if: .any, keepsDeleted: false)))
        volume.cell.succeeds(
            .publish(file, as: "f", in: home) {
                $0.directories = [NewDirectory(name: [100], mode: 0o755)]
            })
        #expect(volume.find("home/d").flatMap(volume.cell.attributes)?.user == ClientKey.nobody)

        volume.cell.keyID = 0
        volume.cell.session = volume.cell.open(nonce: 77)
        volume.cell.enter(ClientKey(id: 6, name: "reader", root: home, isReadOnly: true))
        volume.cell.fails(.readOnly, .remove(Removal(protected, if: .any)))
        volume.cell.fails(.readOnly, .publish(file, as: "g", in: home))
    }
}
