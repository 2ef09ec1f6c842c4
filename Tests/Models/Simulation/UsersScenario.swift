// Scenario "users": two clients have the key of one user, and make none of the kernel's checks. The
// intruder sends any request about any inode, also in journals. The observer is a mount's client.
// In each round one of them acts, while root changes a mode, an owner, an ACL or a parent (S18).
//
//  check      what holds
//  denied     what the user gets or changes, the kernel allows before or after root's change
//  allowed    a change that the kernel allows before and after is not refused for its permissions
//  permit     a permit has no right that the user lacks on its file
//  snapshot   a file in a snapshot was open to the user then, and still is
//  deleted    the user sees and restores no deleted file of another user
//  owner      a new inode belongs to the user, and is set-gid only for one of the user's groups
//  journal    the masters refuse nothing that the observer has done in a delegated directory
//  open       a file that is open takes writes, and keeps synced ones, whatever root closes (S19)

import Base
import Client
import ClientData
import ClientSessions
import FileTree
import Master
import MasterState
import Node
import Wire

final class UsersScenario: StoryScenario, Scenario, @unchecked Sendable {
    private static let account = ClientKey.Account(user: 1, groups: [1, 2])
    private static let attribute = Array("user.a".utf8)
    private static let volume = VolumeID(rawValue: 1)

    private var root: Program!
    private var intruder: Program!
    private var top = InodeID.root
    private var focus = InodeID.root
    private var snapshots: [(id: BarrierNumber, rules: KernelRules)] = []
    /// The tree at the start of the round, and with root's change.
    private var states: [KernelRules] = []
    private var permits: [Permit] = []

    init(random: inout SeededRandom) {
        super.init(title: "users", masters: 1, clients: 4, observerKey: 1, random: &random) {
            $0.grantPause = .microseconds(12)
        }
        root = libraryClient(2)
        intruder = Self.program(3, in: world, masters: 1, usesJournal: false, key: 1, &self.random)
    }

    private var metadata: MasterState { (world.nodes[0].core as! MasterCore).metadata }

    func run() {
        defer {
            end()
            for program in [root, intruder] { program?.process.end() }
        }
        start(root) { program in
            // A session that is older than the leader would prevent all delegations.
            for _ in 0..<40 { program.pause(20_000) }
            program.connect()
            try program.allow(ClientKey(id: 1, name: "user", account: Self.account))
        }
        begin(connectingAfter: .seconds(2))
        finish(root)
        perform(intruder) { $0.connect() }
        let hasVolume = random.chance(2, of: 3)
        perform(root) { [self] _ in try plant(asVolume: hasVolume) }
        for round in 0..<150 where world.failure == nil {
            perform(root) { [self] _ in
                if hasVolume, round % 50 == 10 { try takeSnapshot("s\(round)") }
                states = [try KernelRules(metadata, Self.account)]
            }
            playRound()
        }
        for _ in 0..<3 { writeAcrossChange() }
    }

    override func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        guard case .client = peer, var reply = try? MetadataReply(frame) else { return }
        if case .fenced(_, let inner) = reply { reply = inner }
        if case .permitted(let issued, _) = reply { permits += issued }
        if case .permits(let issued) = reply { permits += issued }
    }

    @discardableResult private func send(_ change: Change, by program: Program) throws(FileError)
        -> MetadataReply
    {
        let (masters, deadline) = (program.files.masters, Deadline(nil, nil))
        let reply = try masters.send(change, in: try masters.session(deadline), deadline)
        if case .outcome(.failed(let error)) = reply { throw error }
        return reply
    }

    // MARK: Random arguments

    private func pick<Value>(_ values: [Value]) -> Value { values[random.below(values.count)] }
    private func name() -> [UInt8] { Array("n\(random.below(4))".utf8) }
    private func id() -> UInt32 { UInt32(1 + random.below(3)) }

    private func mode() -> UInt16 {
        let usual: [UInt16] = [0o777, 0o777, 0o775, 0o755, 0o770, 0o1777, 0o2777]
        return random.chance(1, of: 2) ? pick(usual) : UInt16(random.below(0o1000))
    }

    private func list() -> [UInt8] {
        var writer = ByteWriter()
        writer.write(2 as UInt32)
        for tag in [AccessList.Tag.owner, .user, .group, .namedGroup, .mask, .others] {
            writer.write(tag.rawValue)
            writer.write(UInt16(random.below(8) | random.below(8)))
            writer.write(tag == .user || tag == .namedGroup ? id() : .max)
        }
        return writer.bytes
    }

    private func directory() -> InodeID {
        let all = states[0].inodes(of: .directory).filter { $0 != .root }
        if !all.contains(focus) || random.chance(1, of: 10) { focus = pick(all) }
        return random.chance(2, of: 3) ? focus : pick(all)
    }

    private func inode() -> InodeID {
        let entry = states[0].nodes[directory()]?.names[name()]
        return entry ?? pick(states[0].inodes().filter { $0 != .root })
    }

    private func change() -> Change {
        var changes = AttributeChanges()
        switch random.below(16) {
        case 0...3:
            return .create(
                Creation(
                    parent: directory(), name: name(), kind: pick([.file, .directory]),
                    mode: mode(), user: pick([1, 1, 2]), group: id()))
        case 4: return .unlink(parent: directory(), name: name())
        case 5: return .removeDirectory(parent: directory(), name: name())
        case 6...8:
            return .rename(
                parent: directory(), name: name(), newParent: directory(), newName: name(),
                flags: pick([[], .exchange]))
        case 9: return .link(inode(), parent: directory(), name: name())
        case 10: return .truncate(inode(), size: 0)
        case 11: return .setExtendedAttribute(inode(), name: Self.attribute, value: [1], flags: [])
        case 12:
            return .setExtendedAttribute(inode(), name: AccessList.access, value: list(), flags: [])
        case 13: changes.mode = mode()
        case 14: if random.chance(1, of: 2) { changes.user = id() } else { changes.group = id() }
        default: changes.modified = pick([.now, .at(.zero)])
        }
        return .setAttributes(inode(), changes)
    }

    // MARK: Root

    private func create(_ kind: FileKind, _ name: [UInt8], in parent: InodeID, mode: UInt16) throws
        -> InodeID
    {
        let creation = Creation(
            parent: parent, name: name, kind: kind, mode: mode, user: id(), group: id())
        try send(.create(creation), by: root)
        let inode = try metadata.tree.lookup(parent, name).inode
        if random.chance(1, of: 3) {
            try send(
                .setExtendedAttribute(inode, name: Self.attribute, value: [0], flags: []), by: root)
        }
        guard kind == .file else { return inode }
        try send(.truncate(inode, size: 100), by: root)
        try send(.allocate(inode, first: 0, count: 1), by: root)
        return inode
    }

    private func plant(asVolume: Bool) throws {
        top = try create(.directory, name(), in: .root, mode: 0o777)
        if asVolume { try send(.volume(.create(top)), by: root) }
        while asVolume, metadata.tree.volumes[Self.volume]?.state != .active { root.pause(20_000) }
        var directories = [top]
        for _ in 0..<30 {
            let (parent, name, kind) = (
                pick(directories), name(), pick([FileKind.file, .directory])
            )
            guard metadata.tree.child(parent, name) == nil else { continue }
            let inode = try create(kind, name, in: parent, mode: mode())
            if kind == .directory { directories.append(inode) }
        }
    }

    private func takeSnapshot(_ name: String) throws {
        try send(.volume(.snapshot(Self.volume, name: name, .manual, identity: 1)), by: root)
        guard let new = metadata.tree.snapshots.all(of: Self.volume).last, new.name == name else {
            return expect(false, "errors", "no snapshot \(name)")
        }
        var rules = try KernelRules(metadata, Self.account)
        for inode in rules.inodes() { rules.nodes[inode]?.isOpen = false }
        snapshots.append((new.id, rules))
    }

    /// A change that succeeds. `states` gets its result, without the user's change.
    private func changeOfRoot() -> Change? {
        for _ in 0..<20 {
            let change = change()
            // The top stays open, so that the user has something to do.
            if case .setAttributes(top, _) = change { continue }
            if case .setExtendedAttribute(top, _, _, _) = change { continue }
            var state = metadata
            guard case .session(let session, _) = state.apply(.openSession(nonce: 1, label: ""))
            else { return nil }
            let first = RequestNumber(rawValue: 1)
            let outcome = state.apply(
                .client(session, number: first, firstIncomplete: first, change))
            guard outcome.isSuccess || outcome == .retry else { continue }
            // The change would recall a delegation, so its result is not known yet.
            if outcome == .retry { return change }
            guard let result = try? KernelRules(state, Self.account) else { return nil }
            states.append(result)
            return change
        }
        return nil
    }

    // MARK: Rounds

    private func playRound() {
        if random.chance(1, of: 2), let change = changeOfRoot() {
            start(root) { [self] program in
                program.pause(300)
                // The user's change may come first.
                _ = try? send(change, by: root)
            }
            if states.count == 1 {
                finish(root)
                reached.insert("recalled")
                return checkPermits()
            }
        }
        switch random.below(10) {
        case 0...1:
            perform(intruder) { [self] _ in try check(change()) { try send($0, by: intruder) } }
        case 2: perform(intruder) { [self] _ in try forgeJournal() }
        case 3...4: perform(intruder) { [self] _ in try read(inode(), in: nil) }
        case 5 where !snapshots.isEmpty:
            let (id, old) = pick(snapshots)
            perform(intruder) { [self] _ in try read(pick(old.inodes()), in: (id, old)) }
        case 6 where !snapshots.isEmpty: perform(intruder) { [self] _ in try undelete() }
        default: perform(observer) { [self] _ in try check(change(), make: makeInLibrary) }
        }
        finish(root)
        checkPermits()
    }

    private func check(_ change: Change, make: (Change) throws -> Void) throws {
        let verdicts = states.map { $0.allows(change) }
        let born = Set(states.flatMap { $0.inodes() })
        do {
            try make(change)
        } catch let error as FileError {
            guard [.accessDenied, .notPermitted].contains(error) else { return }
            reached.insert("refused")
            // The masters are stricter for a file that is set-gid.
            let isSetGroup = metadata.tree.touched(by: change).contains { inode in
                states.compactMap { $0.nodes[inode]?.attributes }.contains {
                    $0.kind == .file && $0.mode & 0o2000 != 0
                }
            }
            if case .link(let inode, _, _) = change,
                states[0].nodes[inode]?.attributes.kind != .file
            {
                return
            }
            return expect(verdicts.contains(false) || isSetGroup, "allowed", "\(change): \(error)")
        }
        expect(verdicts.contains(true), "denied", "\(change)")
        if verdicts.contains(false) { reached.insert("race") }
        guard case .create(let creation) = change, states.count == 1,
            let new = try? metadata.tree.lookup(creation.parent, creation.name),
            !born.contains(new.inode)
        else { return }
        let isMember = Self.account.groups.contains(new.group)
        let inherits = (states[0].nodes[creation.parent]?.attributes.mode ?? 0) & 0o2000 != 0
        expect(
            new.user == Self.account.user
                && (isMember || inherits && (new.kind == .directory || new.mode & 0o2000 == 0)),
            "owner", "\(new)")
    }

    /// Sends a change in the journal of a directory that the masters have delegated.
    private func forgeJournal() throws {
        let change = change()
        let tree = metadata.tree
        let homes = Set(tree.touched(by: change).compactMap(tree.home(of:))).sorted()
        guard case .granted(let grants, _)? = try? send(.delegate(homes, names: 99), by: intruder)
        else { return }
        for grant in grants {
            let inode = grant.attributes.inode
            expect(
                states.contains { $0.allowsEach(7, on: inode) }, "denied", "delegation of \(inode)")
        }
        let entry = JournalEntry(time: metadata.date, change: change)
        guard case .outcome(.done)? = try? send(.journal([entry]), by: intruder) else {
            reached.insert("journal-refused")
            return
        }
        reached.insert("journal-accepted")
        expect(states.contains { $0.allows(change) }, "denied", "in a journal: \(change)")
        for grant in grants {
            _ = try? send(.unlock([.names(of: grant.attributes.inode)]), by: intruder)
        }
    }

    private func makeInLibrary(_ change: Change) throws {
        let files = observer.files
        let isDelegated = change.directory.flatMap(metadata.tree.delegation(over:)) != nil
        switch change {
        case .create(let new):
            _ = try files.makeNode(
                new.parent, new.name, kind: new.kind, mode: new.mode, user: new.user,
                group: new.group, device: 0)
        case .unlink(let parent, let name, _, _): try files.unlink(parent, name)
        case .removeDirectory(let parent, let name, _): try files.removeDirectory(parent, name)
        case .rename(let parent, let name, let target, let newName, let flags, _, _, _):
            try files.rename(parent, name, target, newName, flags: flags)
        case .link(let inode, let parent, let name): _ = try files.link(inode, parent, name)
        case .setAttributes(let inode, let changes):
            _ = try files.setAttributes(inode, changes, size: nil)
        case .setExtendedAttribute(let inode, let name, let value, _):
            try files.setExtendedAttribute(inode, name, value, flags: [])
        case .truncate(let inode, let size):
            _ = try files.setAttributes(inode, AttributeChanges(), size: size)
        default: preconditionFailure("no call for \(change)")
        }
        if isDelegated { reached.insert("journaled") }
        do { try files.syncAll() } catch { expect(false, "journal", "\(change): \(error)") }
    }

    // MARK: Open files

    private final class Handle: @unchecked Sendable {
        var file: OpenFile?
    }

    private func writeAcrossChange() {
        let (handle, name) = (Handle(), Array("w\(random.next())".utf8))
        let (isOwn, closesFile) = (random.chance(1, of: 2), random.chance(1, of: 2))
        @Sendable func append(at offset: UInt64) throws {
            guard let file = handle.file else { return }
            _ = try name.withUnsafeBytes { try observer.files.write(file, at: offset, $0) }
        }
        @Sendable func find(_ depth: Int) -> InodeID {
            (0..<depth).reduce(.root) { parent, _ in metadata.tree.child(parent, name) ?? .root }
        }
        perform(root) { [self] _ in
            for depth in 0..<(isOwn ? 2 : 3) {
                let new = Creation(
                    parent: find(depth), name: name, kind: depth < 2 ? .directory : .file,
                    mode: 0o777, user: 2, group: 3)
                try send(.create(new), by: root)
            }
        }
        perform(observer) { program in
            handle.file = try program.files.create(
                find(2), name, mode: 0o644, user: 1, group: 1, exclusive: false,
                options: OpenOptions(read: false, write: true)
            ).0
            try append(at: 0)
        }
        perform(root) { [self] _ in
            var closed = AttributeChanges()
            (closed.user, closed.mode) = (2, 0o700)
            try send(.setAttributes(find(closesFile ? 3 : 1 + random.below(2)), closed), by: root)
        }
        perform(observer) { [self] program in
            do {
                try append(at: 100)
                try program.files.syncAll()
            } catch {
                expect(false, "open", "\(error)")
            }
            handle.file.map { program.files.release($0) }
        }
        wait(.seconds(1))
        let size = try? metadata.tree.attributes(of: find(3)).size
        expect(size == 100 + UInt64(name.count), "open", "the file has \(size ?? 0) bytes")
    }

    // MARK: Reads

    private func ask(_ query: MetadataQuery) throws -> MetadataReply? {
        let (masters, deadline) = (intruder.files.masters, Deadline(nil, nil))
        let session = try masters.session(deadline)
        let reply = try? masters.ask(Query(query) { $0 }, in: session, deadline)
        if case .outcome(.failed)? = reply { return nil }
        return reply
    }

    private func read(_ live: InodeID, in snapshot: (id: BarrierNumber, rules: KernelRules)?) throws
    {
        guard live != .root else { return }
        let inode = snapshot.map { live.inSnapshot($0.id) } ?? live
        func isAllowed(_ bits: UInt16, _ inode: InodeID) -> Bool {
            guard let snapshot else { return states.contains { $0.allowsEach(bits, on: inode) } }
            return snapshot.rules.allowsEach(bits, on: inode)
                && states.contains { $0.nodes[inode] == nil || $0.allowsEach(bits, on: inode) }
        }
        let reads: [Read] = [
            .attributes(inode), .lookup(parent: inode, name: name()), .content(inode, after: 0),
            .readDirectory(inode, after: 0, limit: 9, withAttributes: true),
            .extendedAttribute(inode, name: Self.attribute), .volume(.chain(inode, index: 0)),
            .volume(.listings([inode], after: 0, isWalk: true)),
        ]
        checkPermits()
        for read in reads {
            guard let reply = try ask(.read(read)) else { continue }
            let bits = KernelRules.needs(reply, to: read)
            // Only the snapshot's own permissions hide the attributes of a path that was open.
            let holds = bits == 0 ? snapshot?.rules.allows(0, on: live) : nil
            expect(
                holds ?? isAllowed(bits, live), snapshot == nil ? "denied" : "snapshot", "\(read)")
            if snapshot != nil { reached.insert("snapshot-read") }
        }
        guard snapshot != nil else { return }
        for permit in exchange(&permits, with: []) where !permit.rights.isEmpty {
            let bits = UInt16(permit.rights.rawValue) & ~KernelRules.search
            expect(bits == 0 || isAllowed(bits, permit.chunk.inode), "snapshot", "\(permit.chunk)")
        }
    }

    private func checkPermits() {
        for permit in exchange(&permits, with: []) {
            let (bits, file) = (
                UInt16(permit.rights.rawValue) & ~KernelRules.search, permit.chunk.inode
            )
            guard bits != 0, states[0].nodes[file] != nil else { continue }
            reached.insert("permit-checked")
            expect(
                states.contains { $0.allowsEach(bits, on: file) }, "permit", "\(bits) on \(file)")
        }
    }

    private func undelete() throws {
        func isOwn(_ entry: DeletedEntry) -> Bool {
            let file = entry.file.attributes
            return file.kind == .directory || file.user == Self.account.user
                || states.contains { $0.owns(file.inode) }
        }
        let query = DeletedQuery.entries(path: [], from: .first, bytes: 1 << 16)
        if case .volume(.deletedEntries(let seen, _))? = try ask(
            .read(.volume(.deletedFiles(query, UserScope()))))
        {
            expect(seen.allSatisfy(isOwn), "deleted", "\(seen)")
        }
        let all = TreeAccess(metadata.tree, rules: metadata.rules).entries(at: [], from: .first)
        guard !all.entries.isEmpty else { return }
        let entry = pick(all.entries)
        let change = Change.volume(.undelete(entry.file.key, parent: directory(), name: name()))
        guard case .outcome(.entry)? = try? send(change, by: intruder) else { return }
        reached.insert("undeleted")
        expect(isOwn(entry) && states.contains { $0.allows(change) }, "deleted", "\(entry)")
    }
}

extension MasterState {
    fileprivate mutating func apply(_ action: Command.Action) -> Outcome {
        apply(Command(time: time, action: action), slot: applied.next)
    }
}
