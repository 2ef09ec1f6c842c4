// A program that works with files as programs do: it writes, appends, syncs, replaces, and reads
// what it and others wrote. Each of its threads is a loop of calls that wait.

import Base
import Client
import ClientData
import ClientSessions
import Wire

/// The threads of a program in one process.
final class FilesProgram: SimProgram, @unchecked Sendable {
    typealias Kind = FilesHistory.Kind
    private enum Deed: String {
        case pages, log, note, replace, read
        static let drawn: [Deed] = [
            .pages, .pages, .log, .log, .log, .note, .replace, .read, .read, .read, .read,
        ]
    }
    static let pageCells = 3 * 16
    private let history: FilesHistory
    private var directory = InodeID.root
    private var isInRoot = false
    /// The writes of each file that are not synced.
    private var unsynced: [Int: [(stamp: UInt64, cells: [CellPlace])]] = [:]
    private var pace = 0
    /// For longer than its session lasts: what was not safe may be gone.
    var wasCutOff = false
    /// Others fill disks.
    var mayBeFull = false

    init(_ process: SimProcess, _ history: FilesHistory, random: inout SeededRandom) {
        self.history = history
        super.init(process, random: &random)
        isInRoot = self.random.chance(1, of: 4)
        pace = [200, 5_000, 30_000][self.random.below(3)]
    }

    /// Starts the threads; the first one makes what they need.
    func start(threads: Int) {
        run { [self] in
            connect()
            attempt("prepare") { () throws(FileError) in try prepare(logs: threads) }
            for number in 0..<threads { run { [self] in work(number) } }
        }
    }

    /// A call that fails only where something is lost with its session.
    private func attempt(
        _ what: String, touching touched: [Int] = [], _ body: () throws(FileError) -> Void
    ) {
        do throws(FileError) {
            try body()
        } catch {
            // Of a file that was closed before it is only said that something is lost.
            if error == .noSpace || error == .io, mayBeFull {
                reached.insert("full")
                for file in touched { history.files[file].isTorn = true }
                wasCutOff = true
            }
            // New names may be gone, and what it had open, which nobody kept for a session that was
            // over; a file may be there that it was making when it was cut off.
            guard wasCutOff, [.io, .stale, .notFound, .exists, .noSpace].contains(error) else {
                return world.fail("errors", "process \(process.number), \(what): \(error)")
            }
            reached.insert("loss-told")
            unsynced = [:]
        }
    }

    private func say(_ text: @autoclosure () -> String) {
        world.say("process \(process.number) \(text())")
    }

    // MARK: Its files

    private func name(_ text: String) -> [UInt8] { Array("\(text)-\(process.number)".utf8) }

    private func prepare(logs: Int) throws(FileError) {
        directory = files.ownKey?.root ?? .root
        if !isInRoot {
            directory = try files.makeNode(
                directory, name("d"), kind: .directory, mode: 0o755, user: 0, group: 0, device: 0
            ).inode
        }
        try make(.pages, "pages")
        if process.number == 0 { try make(.journal, "journal") }
        for number in 0..<logs {
            try make(.log, "log\(number)")
            try make(.version, "version\(number)")
        }
    }
    private func make(_ kind: Kind, _ text: String) throws(FileError) {
        var file = FilesHistory.File(
            kind: kind, directory: directory, name: name(text), owner: process.number)
        if kind == .version {
            try replace(file, by: 1)
            try files.syncAll()
            file.safe = 1
        } else {
            files.release(try create(file.name))
            try files.syncAll()
        }
        history.files.append(file)
    }
    private func create(_ name: [UInt8]) throws(FileError) -> OpenFile {
        try files.create(
            directory, name, mode: 0o644, user: 0, group: 0, exclusive: true,
            options: OpenOptions(read: true, write: true)
        ).0
    }
    private func remove(_ name: [UInt8]) throws(FileError) {
        do throws(FileError) {
            try files.unlink(directory, name)
        } catch {
            guard error == .notFound else { throw error }
        }
    }

    private func cells(_ numbers: [UInt64]) -> [UInt8] {
        var writer = ByteWriter(capacity: numbers.count * Cell.size)
        for number in numbers { for _ in 0..<Cell.size / 8 { writer.write(number) } }
        return writer.bytes
    }
    private func write(
        _ numbers: [UInt64], to file: OpenFile, at cell: Int, appends: Bool = false
    ) throws(FileError) {
        let bytes = cells(numbers)
        var done = 0
        while done < bytes.count {
            let offset = UInt64(cell * Cell.size + done)
            // A typed throw can't pass through the closure.
            let result = bytes[done...].withUnsafeBytes { raw in
                Result { () throws(FileError) in
                    try files.editor.writeSome(file, at: offset, raw, appends: appends)
                }
            }
            done += try result.get().count
        }
    }

    // MARK: Work

    private var journals: [Int] {
        history.files.indices.filter { history.files[$0].kind == .journal }
    }

    private func work(_ number: Int) {
        let own = history.files.indices.filter { history.files[$0].owner == process.number }
        let log = own.filter { history.files[$0].kind == .log }[number]
        let version = own.filter { history.files[$0].kind == .version }[number]
        var length: UInt64 = 0
        var last: UInt64 = 1
        while !isStopping, world.failure == nil {
            pause(pace)
            let deed = Deed.drawn[random.below(Deed.drawn.count)]
            doings[number] = deed.rawValue
            let touched = deed == .log ? [log] : deed == .note ? journals : []
            attempt(deed.rawValue, touching: touched) { () throws(FileError) in
                switch deed {
                case .pages: try writePages()
                case .log: length = try append(log, length)
                case .note: try note()
                case .replace:
                    last += 1
                    try replace(history.files[version], by: last)
                    guard random.chance(1, of: 2) else { return }
                    try files.syncNames()
                    history.files[version].safe = last
                case .read: try read(random.below(history.files.count))
                }
            }
        }
        doings[number] = "sync"
        attempt("the last sync", touching: [log] + journals) { () throws(FileError) in
            let made = unsynced
            try files.syncAll()
            // Another thread may be about to hear that some of it is lost.
            guard !wasCutOff else { return }
            acknowledge(made)
            history.files[log].safe = length
            history.files[version].safe = last
        }
        doings[number] = nil
    }

    private func acknowledge(_ writes: [Int: [(stamp: UInt64, cells: [CellPlace])]]) {
        for (file, done) in writes.sorted(by: { $0.key < $1.key }) {
            for write in done { history.check.acknowledge(write.stamp, at: write.cells) }
            let stamps = Set(done.map(\.stamp))
            unsynced[file]?.removeAll { stamps.contains($0.stamp) }
        }
    }

    private func open(
        _ file: FilesHistory.File, write: Bool, append: Bool = false
    ) throws(FileError) -> (file: OpenFile, size: UInt64) {
        while true {
            let options = OpenOptions(read: true, write: write, append: append)
            let found = try files.lookup(file.directory, file.name)
            do throws(FileError) {
                let (file, attributes) = try files.open(found.inode, options: options)
                files.prefetchIfSmall(file)
                return (file, attributes.size)
            } catch {
                // Another one has its name now.
                guard error == .stale || error == .notFound else { throw error }
            }
        }
    }

    private func writePages() throws(FileError) {
        let all = history.files.indices.filter { history.files[$0].kind == .pages }
        let number = all[random.below(all.count)]
        let file = try open(history.files[number], write: true).file
        defer { files.release(file) }
        for _ in 0...random.below(3) {
            let first = random.below(Self.pageCells)
            let count = 1 + random.below(min(6, Self.pageCells - first))
            let places = (first..<first + count).map { FilesHistory.place(number, $0) }
            let stamp = history.stamp(of: process.number)
            history.check.invoke(stamp, at: places)
            say("writes \(stamp) to \(first) + \(count) of file \(number)")
            try write(Array(repeating: stamp, count: count), to: file, at: first)
            // Another thread's sync covers the write only once it has returned.
            unsynced[number, default: []].append((stamp, places))
        }
        if random.chance(1, of: 2) {
            let synced = unsynced[number] ?? []
            try files.sync(file)
            say("synced \(synced.map(\.stamp)) of file \(number)")
            acknowledge([number: synced])
        }
        try files.close(file, by: 0)
    }

    /// Appends to the file that all processes append to.
    private func note() throws(FileError) {
        guard let number = journals.first else { return }
        let file = try open(history.files[number], write: true, append: true).file
        defer { files.release(file) }
        var stamps: [UInt64] = []
        for _ in 0...random.below(3) {
            let stamp = history.stamp(of: process.number)
            say("notes \(stamp) in file \(number)")
            try write([stamp], to: file, at: 0, appends: true)
            stamps.append(stamp)
        }
        if random.chance(1, of: 2) {
            try files.sync(file)
            history.files[number].synced.formUnion(stamps)
            reached.insert("noted")
        }
        try files.close(file, by: 0)
    }

    private func cut(
        _ file: OpenFile, _ number: Int, at length: UInt64
    ) throws(FileError) {
        say("cuts file \(number) at \(length)")
        history.cut(number, at: length)
        _ = try files.setAttributes(
            file.inode, AttributeChanges(), size: length * UInt64(Cell.size))
        history.files[number].cuts += 1
    }
    private func append(_ number: Int, _ length: UInt64) throws(FileError) -> UInt64 {
        let (file, size) = try open(history.files[number], write: true)
        defer { files.release(file) }
        // What was closed and not synced may have met a full disk since: the next call tells that.
        let mayBeShort = mayBeFull && size >= history.files[number].safe * UInt64(Cell.size)
        if size != length * UInt64(Cell.size), !wasCutOff, !mayBeShort {
            world.fail("size", "process \(process.number): \(size) bytes, not \(length) cells")
        }
        var length = size / UInt64(Cell.size)
        if history.files[number].isTorn {
            length = min(length, history.files[number].safe)
            try cut(file, number, at: length)
            history.files[number].isTorn = false
        }
        for _ in 0...random.below(3) {
            if random.chance(1, of: 12) {
                length = UInt64(random.below(Int(length) + 1))
                try cut(file, number, at: length)
            }
            let count = UInt64(1 + random.below(random.chance(1, of: 8) ? 300 : 5))
            say("appends \(count) cells at \(length) of file \(number)")
            try write(Array(length + 1...length + count), to: file, at: Int(length))
            length += count
            guard random.chance(1, of: 2) else { continue }
            try files.sync(file)
            history.files[number].safe = max(history.files[number].safe, length)
            reached.insert("synced")
        }
        try files.close(file, by: 0)
        return length
    }

    private func replace(
        _ file: FilesHistory.File, by version: UInt64
    ) throws(FileError) {
        let next = file.name + Array(".new".utf8)
        if wasCutOff { try remove(next) }
        let new = try create(next)
        say("makes version \(version)")
        let count = FilesHistory.cells(ofVersion: version)
        try write(Array(repeating: version, count: count), to: new, at: 0)
        if random.chance(1, of: 4) { try files.sync(new) }
        try files.close(new, by: 0)
        files.release(new)
        say("closed version \(version)")
        try files.rename(directory, next, directory, file.name, flags: [])
        say("moved version \(version)")
        reached.insert("replaced")
    }

    private func read(_ number: Int) throws(FileError) {
        say("reads file \(number)")
        let invoked = history.check.tick()
        let before = history.files[number]
        let file = try open(history.files[number], write: false).file
        defer { files.release(file) }
        var found: [UInt64] = []
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 48 << 10, alignment: 8)
        defer { buffer.deallocate() }
        while true {
            let count = try files.read(file, at: UInt64(found.count * Cell.size), into: buffer)
            say("got \(count / Cell.size) cells at \(found.count) of file \(number)")
            if count == 0 { break }
            guard count % Cell.size == 0 else {
                return world.fail("size", "\(count) bytes of \(history.files[number])")
            }
            for cell in 0..<count / Cell.size {
                let numbers = buffer[cell * Cell.size..<(cell + 1) * Cell.size]
                    .withMemoryRebound(to: UInt64.self) { Array($0) }
                guard numbers.allSatisfy({ $0 == numbers[0] }) else {
                    return world.fail("atomic", "cell \(found.count) mixes \(Set(numbers))")
                }
                found.append(UInt64(littleEndian: numbers[0]))
            }
        }
        say("read \(found.count) cells of file \(number)")
        let wrong = history.judge(
            number, found, since: before, invoked: invoked, by: process.number)
        if let wrong {
            world.fail(
                "content", "process \(process.number) reads \(history.files[number]): \(wrong)")
        }
    }

    /// Reads all files once.
    func audit() {
        run { [self] in
            connect()
            for number in history.files.indices where world.failure == nil {
                attempt("audit") { () throws(FileError) in try read(number) }
            }
        }
    }
}
