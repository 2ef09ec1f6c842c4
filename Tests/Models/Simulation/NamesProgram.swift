// A program that makes, moves and removes names as programs do, and looks for those of others. In
// front of the real client is a kernel that believes for a while what it was told of names, and
// has one call at a time in a directory.

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions
import Platform
import Wire

/// The threads of a program in one process.
final class NamesProgram: SimProgram, @unchecked Sendable {
    private let history: NameHistory
    private var pace = 0
    private var budget = 0
    /// Directories in which a call is under way.
    private var busy: Set<InodeID> = []
    private var believed:
        [NameHistory.Place: (found: Result<Attributes?, FileError>, until: Instant)] = [:]
    /// Through what it took its locks.
    private var locked: [FileLock: OpenFile] = [:]
    private(set) var threads = 0
    /// How long its longest call took.
    var longest = Interval.zero

    init(_ process: SimProcess, _ history: NameHistory, random: inout SeededRandom) {
        self.history = history
        super.init(process, random: &random)
        pace = [300, 2_000, 10_000][self.random.below(3)]
        budget = 200 + self.random.below(600)
    }

    func start(threads: Int) {
        self.threads = threads
        for thread in 0..<threads {
            run { [self] in
                connect()
                while !isStopping, budget > 0, world.failure == nil { think(thread) }
                doings[thread] = nil
            }
        }
    }
    private func think(_ thread: Int) {
        pause(pace)
        budget -= 1
        let writer = NameHistory.Writer(process: process.number, thread: thread)
        let call = history.choose(writer, &random)
        doings[thread] = "\(call)"
        if random.chance(1, of: 12) { walk(from: call.changed.first?.directory ?? .root) }
        var directories = Set(call.changed.map(\.directory))
        if case .lookup(let place) = call { directories = [place.directory] }
        let host = Host.current!
        while !busy.isDisjoint(with: directories) {
            host.sleep(for: ObjectIdentifier(self), until: host.now + .seconds(1))
        }
        busy.formUnion(directories)
        let number = history.invoke(writer, call)
        world.say("process \(process.number).\(thread) \(call)")
        let begin = world.now
        let answers = process.threads.answers
        let answer: Result<Attributes?, FileError>
        do throws(FileError) {
            answer = .success(try perform(call, thread))
        } catch { answer = .failure(error) }
        for place in call.changed { believed[place] = nil }
        busy.subtract(directories)
        host.wake(ObjectIdentifier(self))
        longest = max(longest, world.now - begin)
        world.say("process \(process.number).\(thread): \(answer) after \(world.now - begin)")
        if answers == process.threads.answers {
            reached.insert(call.changed.isEmpty ? "asked-here" : "changed-here")
        }
        if let wrong = history.answer(number, answer) {
            world.fail("names", "process \(process.number).\(thread): \(call): \(answer): \(wrong)")
        }
    }

    /// Lists a directory and a child, as a tree walk does. The next grants then come in batches.
    private func walk(from directory: InodeID) {
        if let child = list(directory)?.first(where: { $0.kind == .directory }) {
            _ = list(child.inode)
        }
    }

    private func perform(
        _ call: NameHistory.Call, _ thread: Int
    ) throws(FileError) -> Attributes? {
        switch call {
        case .make(let place, let kind):
            if kind == .directory || random.chance(1, of: 2) {
                return try files.makeNode(
                    place.directory, place.name, kind: kind, mode: 0o755, user: 0, group: 0,
                    device: 0)
            }
            let (file, attributes) = try files.create(
                place.directory, place.name, mode: 0o644, user: 0, group: 0, exclusive: true,
                options: OpenOptions(read: true, write: true))
            files.release(file)
            return attributes
        case .link(let inode, let place):
            return try files.link(inode, place.directory, place.name)
        case .unlink(let place): try files.unlink(place.directory, place.name)
        case .removeDirectory(let place): try files.removeDirectory(place.directory, place.name)
        case .rename(let old, let new):
            try files.rename(old.directory, old.name, new.directory, new.name, flags: [])
        case .setMode(let inode, let mode):
            var changes = AttributeChanges()
            changes.mode = mode
            return try files.setAttributes(inode, changes, size: nil)
        case .lock(let inode):
            let wish = FileLock(inode: inode, flavour: .flock, owner: UInt64(1 + thread))
            guard locked[wish] == nil else { throw .busy }
            let file = try files.open(inode, options: OpenOptions(read: true)).0
            do throws(FileError) {
                try files.lock(wish, through: file, waits: false, Cancellation())
            } catch {
                files.release(file)
                throw error
            }
            locked[wish] = file
        case .unlock(let inode):
            let lock = FileLock(inode: inode, flavour: .flock, owner: UInt64(1 + thread))
            guard let file = locked.removeValue(forKey: lock) else { throw .badHandle }
            defer { files.release(file) }
            try files.unlock(lock, Cancellation())
        case .lookup(let place): return try look(place).get()
        case .sync: try files.syncNames()
        }
        return nil
    }
    private func look(_ place: NameHistory.Place) -> Result<Attributes?, FileError> {
        if let known = believed[place], known.until > world.now {
            reached.insert("believed")
            return known.found
        }
        let found: Result<Attributes?, FileError>
        do throws(FileError) {
            // Half of the clients do not wait for the attributes of a delegated directory.
            found = .success(
                try process.number % 2 == 0
                    ? files.lookup(place.directory, place.name)
                    : files.lookupName(place.directory, place.name).attributes)
        } catch { found = .failure(error) }
        process.kernelCache.withCacheTTL(place.directory) { belief in
            guard let belief else { return }
            believed[place] = (found, world.now + belief)
            if history.maker(of: place.directory) != process.number { reached.insert("taken-over") }
        }
        return found
    }

    // MARK: At the end

    /// What it finds in a directory.
    func list(_ directory: InodeID) -> [DirectoryEntry]? {
        try? files.readDirectory(directory, after: 0, limit: 1_024, withAttributes: true).entries
    }
    /// What the places stand for.
    func find(_ places: [NameHistory.Place]) -> [NameHistory.Place: InodeID] {
        var found: [NameHistory.Place: InodeID] = [:]
        for place in places {
            found[place] = try? files.lookup(place.directory, place.name).inode
        }
        return found
    }
}
