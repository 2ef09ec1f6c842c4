// Which kinds of key get an answer to each request about a private file (S12, S18, S19).
// `KeyRoleTests` has the tables of the requests that manage volumes and the cell.

import Base
import Master
import Node
import Testing
import Wire

private enum Kind: CaseIterable {
    case files, volumes, gateway, admin, owner, backup, stranger, monitor, outsider

    static let writers: [Kind] = [.files, .volumes, .gateway, .admin, .owner]
    static let readers = writers + [.backup]

    func key(elsewhere: InodeID) -> ClientKey {
        let roles: [Kind: ClientKey.Role] = [
            .volumes: .volumes, .gateway: .gateway, .admin: .admin, .backup: .backup,
            .monitor: .monitor,
        ]
        let users: [Kind: UInt32] = [.owner: 9, .stranger: 8]
        return ClientKey(
            id: 70, name: "key", root: self == .outsider ? elsewhere : .root,
            role: roles[self] ?? .files,
            account: users[self].map { ClientKey.Account(user: $0, groups: [$0]) })
    }
}

/// User 9 has a private directory with a file and a link. One client has a key.
private final class PrivateFile {
    let cell: VolumeGroup
    let (directory, file, link): (InodeID, InodeID, InodeID)
    private let session: SessionID
    private var number: UInt64 = 0

    init(_ kind: Kind) throws {
        let cell = try VolumeGroup(hasReceipts: true)
        func create(_ kind: FileKind, _ name: UInt8, in parent: InodeID) throws -> InodeID {
            let creation = Creation(
                parent: parent, name: [name], kind: kind, mode: 0o700, user: 9, group: 9,
                target: kind == .symlink ? [1] : [])
            guard case .created(let new, _)? = cell.change(.create(creation)) else {
                throw FileError.io
            }
            return new.inode
        }
        let directory = try create(.directory, 1, in: cell.directory)
        (self.cell, self.directory) = (cell, directory)
        (file, link) = try (create(.file, 1, in: directory), create(.symlink, 2, in: directory))
        let key = kind.key(elsewhere: try create(.directory, 1, in: .root))
        try #require(cell.change(.operate(.allow(key))) == .done)
        cell.group.keyID = key.id
        session = try #require(cell.group.openSession(key.id))
    }

    /// Whether the request is refused, or its only item.
    func isDenied(_ body: MetadataRequest.Body) -> Bool {
        let outcome: Outcome?
        switch body {
        case .change(let change):
            number += 1
            outcome = cell.group.change(session, number, change)
        case .query(let query):
            let reply = cell.group.query(query, session)
            if case .permits(let permits)? = reply { return permits.isEmpty }
            outcome = reply?.plainOutcome
        }
        switch outcome {
        case .failed(let error)?:
            return [.accessDenied, .notPermitted, .readOnly, .stale].contains(error)
        case .extended([.failed(.stale)])?: return true
        default: return false
        }
    }

    private var end: FileEnd { FileEnd(inode: file, end: 0, truncation: 0, modified: .zero) }
    private var lock: FileLock { FileLock(inode: file, flavour: .flock, owner: 1) }
    private let (none, attribute): ([UInt8], [UInt8]) = ([9], Array("user.a".utf8))

    var reads: [MetadataRequest.Body] {
        let reads: [Read] = [
            .lookup(parent: directory, name: none), .attributes(file), .readLink(link),
            .readDirectory(directory, after: 0, limit: 9, withAttributes: false),
            .extendedAttribute(file, name: attribute), .extendedAttributes(file),
            .layout(file, first: 0, count: 1), .look([end]), .obstacle(to: lock),
            .content(directory, after: 0), .entries(directory, from: none),
            .checksums(directory, after: 0), .volume(.chain(file, index: 0)), .volume(.space(file)),
        ]
        let calls: [SessionCall] = [
            .open(file), .openForWriting(file), .awaitLock(lock, atMost: .zero),
            .permits([ChunkID(inode: file, index: 0, version: 0)]),
            .describe(
                DescribeRequest(directory: directory, names: [none], attribute: [], scope: .entries)
            ),
            .lease(
                LeaseRequest(
                    directory: directory, name: none, number: 1, leader: 0, names: 0, isWalk: false)
            ),
        ]
        return reads.map { .query(.read($0)) } + calls.map { .query(.session($0)) }
            + [.change(.lock(lock))]
    }

    var writes: [MetadataRequest.Body] {
        var mode = AttributeChanges()
        mode.mode = 0o600
        let publication = Publication(
            parent: directory, user: 9, group: 9, name: none, attribute: attribute)
        let chunk = LayoutChunk(
            chunk: ChunkID(inode: file, index: 5, version: 0), set: SetID(rawValue: 1))
        let changes: [Change] = [
            .create(Creation(parent: directory, name: [3], kind: .fifo, mode: 0o600, user: 9)),
            .link(file, parent: directory, name: [4]), .unlink(parent: directory, name: none),
            .removeDirectory(parent: directory, name: none),
            .rename(parent: directory, name: none, newParent: directory, newName: [5], flags: []),
            .setAttributes(file, mode), .extend([end]), .truncate(file, size: 0),
            .allocate(file, first: 0, count: 1), .reallocate(chunk),
            .setExtendedAttribute(file, name: attribute, value: [], flags: []),
            .removeExtendedAttribute(file, name: attribute),
            .publish(Publishing(publication, file: nil)),
            .remove(Removal(NamePlace(parent: directory, name: none), if: .any)),
            .volume(.thaw(file)), .volume(.overlay(file, index: 0, set: .none)),
        ]
        return changes.map { .change($0) }
    }
}

/// The requests that have no row here, by the reason.
private let others = [
    "they concern only the client's own session": """
    openSession renewSession closeSession releaseOrphans succeed unlock reserve close opened \
    writing wanted flushed unshare downgrade withdraw report registered locks
    """,
    "they tell nothing about a file": "sets statistics format masters keys",
    "the scenario `users` and `KeyTests` check their items": "journal delegate access abandoned",
    "`KeyRoleTests` has their rows": "operate volume admin",
]

private func name(of body: MetadataRequest.Body) -> Substring {
    let text =
        switch body {
        case .change(let change): "\(change)"
        case .query(.read(let read)): "\(read)"
        case .query(.session(let call)): "\(call)"
        case .query(.admin): "admin"
        }
    return text.prefix { $0 != "(" }
}

struct KeyFileTests {
    @Test("Each kind of key reads and changes a private file only if it may")
    func table() throws {
        for kind in Kind.allCases {
            let tree = try PrivateFile(kind)
            for (requests, allowed) in [(tree.reads, Kind.readers), (tree.writes, Kind.writers)] {
                for request in requests {
                    #expect(tree.isDenied(request) != allowed.contains(kind), "\(kind): \(request)")
                }
            }
        }
    }

    @Test("Every request of the protocol has a row")
    func coverage() throws {
        let tree = try PrivateFile(.files)
        let listed =
            (tree.reads + tree.writes).map(name)
            + others.values.flatMap { $0.split(separator: " ") }
        let (none, first) = (SessionID.none, RequestNumber(rawValue: 1))
        let kinds = [
            MetadataRequest(session: none, query: .read(.statistics)),
            MetadataRequest(
                session: none, number: first, firstIncomplete: first, change: .renewSession),
        ]
        for kind in kinds {
            // The tag 26 only precedes that of a removal.
            let requests = samplesOfTags(after: Array(kind.frame().head.dropLast()), except: [26]) {
                (reader) throws(DecodeError) in
                var payload = ByteReader([UInt8]())
                return try MetadataRequest(from: &reader, payload: &payload)
            }
            #expect(requests.count > 20)
            #expect(Set(requests.map { name(of: $0.body) }).subtracting(listed) == [])
        }
    }

    @Test("A file that is open for writing takes writes until it is closed or becomes set-uid")
    func openFile() throws {
        for becomesSetUser in [false, true] {
            let tree = try PrivateFile(.owner)
            let truncation = MetadataRequest.Body.change(.truncate(tree.file, size: 1))
            #expect(!tree.isDenied(.query(.session(.openForWriting(tree.file)))))
            var closed = AttributeChanges()
            (closed.user, closed.mode) = (8, becomesSetUser ? 0o4700 : 0o700)
            tree.cell.group.keyID = 0
            guard case .entry? = tree.cell.change(.setAttributes(tree.file, closed)) else {
                throw FileError.io
            }
            tree.cell.group.keyID = 70
            #expect(tree.isDenied(truncation) == becomesSetUser)
            #expect(tree.isDenied(.change(.setAttributes(tree.file, closed))))
            #expect(!tree.isDenied(.query(.session(.close(tree.file)))))
            #expect(tree.isDenied(truncation))
        }
    }
}
