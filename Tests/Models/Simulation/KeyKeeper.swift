// Scenario "keys": an operator makes the keys with which the programs of another scenario work, and
// one for a stranger, which he revokes at some time.
//
//  reach     the stranger gets nothing outside of its directory, whatever number it names
//  revoked   from the answer to the revocation on nothing of the stranger's is made safe, and its
//            calls end

import Base
import Client
import ClientAdmin
import ClientSessions

/// The operator and the stranger; see the head of the file.
final class KeyKeeper: @unchecked Sendable {
    /// Of clients in the world.
    static let places = 2
    /// Numbers of keys.
    static let (everything, home, other): (UInt64, UInt64, UInt64) = (1, 2, 3)

    private let keeper: SimProgram
    private let stranger: SimProgram
    private var outside: [InodeID] = []
    private var isRevoked = false
    private(set) var reached: Set<String> = []

    init(at first: Int, _ world: World, masters: Int, random: inout SeededRandom) {
        func program(_ number: Int, keyID: UInt64?) -> SimProgram {
            let options = ClientOptions(
                label: "keys", usesJournal: keyID != nil && random.chance(2, of: 3))
            let process = SimProcess(
                number: number, world: world, masters: ReplicasScenario.addresses(masters),
                options: options, keyID: keyID, random: &random)
            return SimProgram(process, random: &random)
        }
        keeper = program(first, keyID: nil)
        stranger = program(first + 1, keyID: Self.other)
    }

    var isIdle: Bool { keeper.isIdle && stranger.isIdle }
    func end() { for program in [keeper, stranger] { program.process.end() } }

    /// `withData`: there are chunk servers, and the stranger has something to do.
    func start(withData: Bool) {
        keeper.run { [self] in
            keeper.connect()
            makeKeys()
            guard withData else { return }
            stranger.run { [self] in
                stranger.connect()
                keeper.run { [self] in
                    keeper.pause(3_000_000)
                    operate(.revoke("other"))
                    isRevoked = true
                }
                work()
            }
        }
    }

    /// Masters may have no room for a while.
    private func persist<Value>(_ body: () throws(FileError) -> Value?) -> Value {
        while true {
            if let value = try? body() { return value }
            keeper.pause(50_000)
        }
    }
    private func operate(_ operation: Operation) {
        persist { () throws(FileError) in
            try keeper.files.admin.operate(operation) == nil ? () : nil
        }
    }
    private func directory(_ name: String, in parent: InodeID, _ program: SimProgram)
        throws(FileError) -> InodeID
    {
        try program.files.makeNode(
            parent, Array(name.utf8), kind: .directory, mode: 0o777, user: 0, group: 0, device: 0
        ).inode
    }
    private func makeKeys() {
        var open = AttributeChanges()
        open.mode = 0o777
        _ = persist { () throws(FileError) in try keeper.files.setAttributes(.root, open, size: nil)
        }
        for (id, name) in [(Self.home, "home"), (Self.other, "other")] {
            let root = persist { () throws(FileError) in try directory(name, in: .root, keeper) }
            if id == Self.home { outside = [.root, root] }
            let squashes = keeper.random.chance(2, of: 3)
            operate(.allow(ClientKey(id: id, name: name, root: root, squashesRoot: squashes)))
        }
        operate(.allow(ClientKey(id: Self.everything, name: "everything")))
    }

    private func work() {
        let (files, world) = (stranger.files, stranger.world)
        let root = files.ownKey?.root ?? .root
        let own = (try? directory("own", in: root, stranger)) ?? root
        let options = OpenOptions(read: true, write: true)
        for round in 0... {
            let wasRevoked = isRevoked
            let name = Array("file-\(round)".utf8)
            let made = try? files.create(
                own, name, mode: 0o600, user: 7, group: 7, exclusive: true, options: options)
            if let (file, _) = made {
                let isWritten = name.withUnsafeBytes { (try? files.write(file, at: 0, $0)) != nil }
                let isSafe = isWritten && (try? files.syncAll()) != nil
                files.release(file)
                if isSafe, wasRevoked { world.fail("revoked", "file \(round) was synced") }
                if isSafe { reached.insert("stranger-synced") }
            }
            for place in outside where (try? directory("x", in: place, stranger)) != nil {
                world.fail("reach", "a name was made in \(place)")
            }
            let guess = InodeID(rawValue: UInt64(2 + stranger.random.below(20)))
            if let (file, found) = try? files.open(guess, options: options) {
                files.release(file)
                if found.kind == .file, found.user != 7 { world.fail("reach", "\(found)") }
            }
            if wasRevoked { break }
            stranger.pause(100_000)
        }
        reached.insert("revoked")
    }
}
