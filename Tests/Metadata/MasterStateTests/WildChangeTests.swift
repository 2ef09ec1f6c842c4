// Changes that no client of ours would ask for.

import Base
import FileTree
import MasterState
import Testing

/// Makes them, of inodes that are there, were there, or never were.
private struct WildChanges {
    var random = SeededRandom(seed: 11)
    var inodes: [InodeID]

    private mutating func inode() -> InodeID {
        switch random.below(12) {
        case 0: InodeID(rawValue: random.next())
        case 1: InodeID(rawValue: UInt64(random.below(40)))
        default: inodes[random.below(inodes.count)]
        }
    }
    private mutating func name() -> [UInt8] { [UInt8](name: "n\(random.below(5))") }
    private mutating func size() -> UInt64 { [0, 1, 1 << 20, 1 << 30, .max / 2][random.below(5)] }
    private mutating func time() -> Timestamp {
        Timestamp(nanoseconds: Int64(truncatingIfNeeded: random.next()))
    }

    mutating func next(of session: SessionID) -> Change {
        if random.chance(1, of: 8) { return ofPublications() }
        return random.chance(1, of: 3) ? ofNames(session) : ofInodes()
    }

    private mutating func ofPublications() -> Change {
        let file = random.chance(1, of: 2) ? inodes[max(inodes.count - 2, 0)] : inode()
        let end = FileEnd(inode: file, end: size(), truncation: 0, modified: time())
        let place = NamePlace(parent: inode(), name: name())
        let share = ChunkShare(
            source: inode(), truncation: UInt32(random.below(2)), target: inode(),
            first: UInt32(random.below(2)), end: size())
        switch random.below(8) {
        case 6: return .volume(.freezeSource(share))
        case 7: return .volume(.share(share))
        case 0: return .remove(Removal(place, if: .any, keepsDeleted: false))
        case 1: return .volume(.cloneContent(end, into: inode()))
        default:
            let new = Publication(
                parent: inode(),
                directories: (0..<random.below(3)).map { _ in
                    NewDirectory(name: name(), mode: 0o777)
                },
                user: 0, group: 0, name: name(), attribute: [UInt8](name: "user.x"), size: size(),
                modified: time(), freezes: true, staged: random.chance(1, of: 3) ? place : nil)
            return .publish(Publishing(new, file: random.chance(3, of: 4) ? end : nil))
        }
    }

    private mutating func ofNames(_ session: SessionID) -> Change {
        switch random.below(8) {
        case 0...3:
            let kind = FileKind.allCases[random.below(7)]
            return .create(
                Creation(
                    parent: inode(), name: random.chance(1, of: 5) ? [] : name(), kind: kind,
                    mode: 0o644, umask: UInt16(random.below(0o1000)),
                    target: kind == .symlink ? name() : [], set: SetID(rawValue: size() % 7),
                    isHeld: random.chance(1, of: 3),
                    inode: random.chance(1, of: 2) ? inode() : nil))
        case 4: return .link(inode(), parent: inode(), name: name())
        case 5: return .unlink(parent: inode(), name: name(), holders: [session])
        case 6: return .removeDirectory(parent: inode(), name: name())
        default:
            let flags = RenameFlags(rawValue: UInt8(random.below(8)))
            let left = Whiteout(user: 1, group: 2, inode: random.chance(1, of: 2) ? inode() : nil)
            return .rename(
                parent: inode(), name: name(), newParent: inode(), newName: name(), flags: flags,
                holders: [], whiteout: flags.contains(.whiteout) ? left : nil)
        }
    }

    private mutating func ofInodes() -> Change {
        switch random.below(9) {
        case 0: return .truncate(inode(), size: size())
        case 1:
            return .extend([
                FileEnd(
                    inode: inode(), end: size(), truncation: UInt32(random.below(3)),
                    modified: time(), isSparse: random.chance(1, of: 2))
            ])
        case 2:
            return .allocate(
                inode(), first: UInt32(truncatingIfNeeded: size()),
                sets: [SetID(rawValue: size() % 5)])
        case 3: return .releaseOrphans([inode(), inode()])
        case 4: return .lock(FileLock.names(of: inode()))
        case 5: return .access([Access(inode: inode(), time: time())])
        case 6:
            var changes = AttributeChanges()
            changes.mode = UInt16(random.below(0o10000))
            changes.flags = random.chance(1, of: 9) ? .immutable : []
            return .setAttributes(inode(), changes)
        case 7: return .setExtendedAttribute(inode(), name: listName(), value: list(), flags: [])
        default: return random.chance(1, of: 9) ? .reserve(3) : .unlock([.names(of: inode())])
        }
    }

    private mutating func listName() -> [UInt8] {
        [UInt8](name: "system.posix_acl_" + (random.chance(1, of: 2) ? "access" : "default"))
    }
    /// Owner, user 7, group, mask, others; or less.
    private mutating func list() -> [UInt8] {
        var list: [UInt8] = [2, 0, 0, 0]
        for tag in [1, 2, 4, 16, 32] as [UInt8] {
            list += [tag, 0, UInt8(random.below(8)), 0, 7, 0, 0, 0]
        }
        return Array(list.prefix(random.chance(1, of: 5) ? 12 : 44))
    }
}

@Test("Whatever a client puts into a change, applying it ends no master")
func wildChanges() throws {
    var cell = Cell.withJournals()
    let own = try cell.held("own")
    var changes = WildChanges(inodes: [own.inode, .root] + cell.reserve(50).inodes)
    var successes = 0
    for round in 0..<6_000 {
        if round == 2_000 { cell.expect(.done, .raise(format: Release.current.format)) }
        var next = changes.next(of: cell.session)
        if changes.random.chance(1, of: 3) {
            next = .journal(
                (0...changes.random.below(3)).map { _ in
                    JournalEntry(
                        time: Timestamp(nanoseconds: Int64(changes.random.below(1 << 40))),
                        change: changes.next(of: cell.session))
                })
        }
        let outcome = cell.change(next)
        if outcome.isSuccess { successes += 1 }
        if case .created(let attributes, _) = outcome { changes.inodes.append(attributes.inode) }
        if outcome == .sessionDead { cell.session = cell.open(nonce: UInt64(round + 100)) }
        if round % 50 == 0 { _ = cell.run(.tick) }
        if round % 70 == 0 { _ = cell.run(.confirmFences(.max)) }
    }
    #expect(successes > 600)
    cell.expectEqualTwins()
    #expect(try decode(encode(cell.metadata)).digest() == cell.metadata.digest())
}

@Test(
    "Whatever a guest asks for, what its key does not open stays as it is (S12)",
    arguments: [false, true])
func wildGuest(isReadOnly: Bool) throws {
    var cell = Cell.withKeys()
    let home = cell.create("home", .directory)
    let other = cell.create("n1", .directory)
    let closed = cell.createOfRoot("closed", in: home, .directory, mode: 0o700)
    var kept = [.root, other, closed, cell.createOfRoot("root's", in: home, mode: 0o644)]
    for index in 0..<3 { kept += [other, closed].map { cell.create("n\(index)", in: $0) } }
    if isReadOnly { kept += [home, cell.create("n1", in: home)] }
    func look() -> [Attributes?] {
        kept.map { inode in
            var found = cell.attributes(inode)
            // It may read these.
            if !isReadOnly, kept[2...3].contains(inode) { found?.accessed = .zero }
            return found
        }
    }
    let before = look()
    cell.enter(ClientKey(id: 5, name: "guest", root: home, isReadOnly: isReadOnly))
    var changes = WildChanges(inodes: kept + [home, home, home])
    var made: [InodeID] = []
    for round in 0..<6_000 {
        if round == 2_000 { cell.expect(.done, .raise(format: Release.current.format)) }
        var next = changes.next(of: cell.session)
        if changes.random.chance(1, of: 5) {
            next = .journal([JournalEntry(time: cell.now, change: next)])
        }
        let outcome = cell.change(next)
        if case .created(let attributes, _) = outcome {
            made.append(attributes.inode)
            changes.inodes += [attributes.inode, kept[round % kept.count]]
        }
        if outcome == .sessionDead { cell.session = cell.open(nonce: UInt64(round + 100)) }
        _ = cell.run(.confirmFences(.max))
    }
    #expect(look() == before)
    #expect(isReadOnly ? made.isEmpty : made.count > 5)
    #expect(made.allSatisfy { cell.attributes($0)?.user != 0 })
    #expect(try decode(encode(cell.metadata)).digest() == cell.metadata.digest())
}
