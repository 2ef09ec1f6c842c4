// The programs that use a mount in the scenario "restarts". Each keeps a model of what it was told.

import Base
import Client
import ClientSessions

class RestartProgram {
    unowned let scenario: RestartsScenario
    var mount: RestartableMount { scenario.mount }

    init(_ scenario: RestartsScenario) { self.scenario = scenario }

    /// A call that must succeed.
    func flawless(_ name: String) -> (FileError?) -> Void {
        { [scenario] in scenario.expect($0 == nil, "errors", "\(name): \($0 ?? .io)") }
    }
    /// Returns whether the call has failed, which only a crash may cause.
    func hasFailed(_ name: String, _ error: FileError?) -> Bool {
        guard let error else { return false }
        scenario.expect(error == .io && mount.crashes > 0, "errors", "\(name): \(error)")
        return true
    }
}

/// Appends numbered records to a file, and syncs some of them.
final class RecordAppender: RestartProgram {
    static let recordSize = 700
    private let handle: UInt64
    private var count = 0
    /// The records that were written since the last sync or error.
    private var unconfirmed: [Int] = []
    private var durable: Set<Int> = []
    private var isFinished = false

    init(_ scenario: RestartsScenario, handle: UInt64) {
        self.handle = handle
        super.init(scenario)
    }

    private static func record(_ number: Int) -> [UInt8] {
        (0..<recordSize).map { UInt8(1 + ($0 % 2 == 0 ? number / 200 : number % 200)) }
    }

    func next() -> KernelCall? {
        if isFinished { return nil }
        let isLast = scenario.isStopping
        if isLast || scenario.random.chance(1, of: 5) {
            return .sync(handle) { [self] error in
                if !hasFailed("fsync", error) { durable.formUnion(unconfirmed) }
                (unconfirmed, isFinished) = ([], isLast && error == nil)
            }
        }
        count += 1
        let number = count
        return KernelCall(name: "append", isRepeatable: false, reporting: handle) { [handle] in
            try $0.program.write(Self.record(number), to: $0.file(handle))
        } reply: { [self] error in
            unconfirmed = hasFailed("append", error) ? [] : unconfirmed + [number]
        }
    }

    func check(_ content: [UInt8]) {
        var numbers: [Int] = []
        // A lost write can leave the first part of a record, at the boundary of a block.
        var rest = content[...]
        while rest.count >= 2 {
            let number = (Int(rest[rest.startIndex]) - 1) * 200 + Int(rest[rest.startIndex + 1]) - 1
            let length = number > 0 ? zip(rest, Self.record(number)).prefix { $0 == $1 }.count : 0
            guard length > 0 else {
                return scenario.expect(false, "wrong-data", "a gap in the log")
            }
            if length >= Self.recordSize - 1 { numbers.append(number) }
            rest = rest.dropFirst(length / 2 * 2)
        }
        scenario.expect(
            zip(numbers, numbers.dropFirst()).allSatisfy(<), "twice", "the records are \(numbers)")
        let missing = durable.subtracting(numbers).sorted()
        scenario.expect(missing.isEmpty, "silent-loss", "the synced records \(missing) are missing")
    }
}

/// Two owners lock and unlock ranges of one file.
final class RangeLocker: RestartProgram {
    private static let bytes = 6
    private let handle: UInt64
    private let inode: InodeID
    /// For each owner and byte, whether it is locked exclusively; nil if it is not locked.
    private var held = [[Bool?]](repeating: [Bool?](repeating: nil, count: bytes), count: 2)

    init(_ scenario: RestartsScenario, handle: UInt64, inode: InodeID) {
        (self.handle, self.inode) = (handle, inode)
        super.init(scenario)
    }

    func next() -> KernelCall? {
        if scenario.isStopping { return nil }
        let (owner, first) = (scenario.random.below(2), scenario.random.below(Self.bytes))
        let isWhole = scenario.random.chance(1, of: 8)
        let range = isWhole ? 0...(Self.bytes - 1) : first...min(Self.bytes - 1, first + 2)
        let lock = FileLock(
            inode: inode, flavour: .posix, owner: UInt64(owner), first: UInt64(range.lowerBound),
            last: range.upperBound == Self.bytes - 1 ? FileLock.end : UInt64(range.upperBound),
            isExclusive: scenario.random.chance(1, of: 2))
        if scenario.random.chance(2, of: 5) {
            return KernelCall(name: "unlock") {
                try $0.files.unlock(lock, Cancellation())
            } reply: { [self] error in
                flawless("unlock")(error)
                for byte in range { held[owner][byte] = nil }
            }
        }
        return KernelCall(name: "lock") { [handle] in
            try $0.files.lock(lock, through: $0.file(handle), waits: false, Cancellation())
        } reply: { [self] error in
            let isFree = range.allSatisfy {
                held[1 - owner][$0].map { !$0 && !lock.isExclusive } ?? true
            }
            scenario.expect(
                error == (isFree ? nil : .busy), "locks",
                "\(lock) gave \(error as Any) with \(held)")
            if error == nil { for byte in range { held[owner][byte] = lock.isExclusive } }
        }
    }

    /// Compares the locks that another client meets with the model.
    func check(from program: PromisesProgram) throws {
        let file = try program.files.open(inode, options: OpenOptions(read: true)).0
        defer { program.files.release(file) }
        for byte in 0..<Self.bytes {
            let range = FileLock(
                inode: inode, flavour: .posix, owner: 9, first: UInt64(byte), last: UInt64(byte))
            let found = try program.files.obstacle(to: range, through: file, Cancellation())
            scenario.expect(
                found?.lock.isExclusive == held[0][byte] ?? held[1][byte], "locks",
                "byte \(byte) has \(found as Any), but the model is \(held)")
        }
    }
}

/// Increments a counter in a file under an flock, in turns with another client.
final class LockedCounter: RestartProgram {
    private let handle: UInt64
    private let lock: FileLock
    private var step = 0
    private var holder: String?
    /// The last value that was synced or passed on with the lock, and the last that was tried.
    private var values: ClosedRange<UInt8> = 1...1

    init(_ scenario: RestartsScenario, handle: UInt64, inode: InodeID) {
        (self.handle, lock) = (handle, FileLock(inode: inode, flavour: .flock, owner: 1))
        super.init(scenario)
    }

    private func enter(as name: String) {
        scenario.expect(holder == nil, "locks", "\(name) got the lock of \(holder ?? "")")
        holder = name
    }
    /// Checks the stored value, and returns the next one.
    private func increment(_ content: [UInt8]) -> UInt8 {
        scenario.expect(
            content.count == 1 && values.contains(content[0]), "wrong-data",
            "the counter is \(content), not in \(values)")
        values = (content.first ?? 0)...min(values.upperBound, 254) + 1
        return values.upperBound
    }

    func next() -> KernelCall? {
        defer { step = (step + 1) % 5 }
        let (handle, lock) = (handle, lock)
        switch step {
        case 0:
            if scenario.isStopping { return nil }
            return KernelCall(name: "flock", waitsForLock: true) {
                try $0.program.lock(lock, $0.file(handle))
            } reply: { [self] error in
                flawless("flock")(error)
                enter(as: "the mount")
            }
        case 1:
            var content: [UInt8] = []
            return KernelCall(name: "read") {
                content = try $0.program.read($0.file(handle))
            } reply: { [self] error in
                flawless("read")(error)
                _ = increment(content)
            }
        case 2:
            let value = values.upperBound
            return KernelCall(name: "write", isRepeatable: false, reporting: handle) {
                try $0.program.write([value], to: $0.file(handle))
            } reply: { [self] error in
                if hasFailed("write", error) { step = 4 }
            }
        case 3:
            return .sync(handle) { [self] error in
                if !hasFailed("fsync", error) { values = values.upperBound...values.upperBound }
            }
        default:
            holder = nil
            return KernelCall(
                name: "funlock", serve: { try $0.files.unlock(lock, Cancellation()) },
                reply: flawless("funlock"))
        }
    }

    /// The other client's side.
    func compete(_ program: PromisesProgram) throws {
        let file = try program.files.open(lock.inode, options: OpenOptions(read: true, write: true))
            .0
        defer { program.files.release(file) }
        while !scenario.isStopping {
            try program.lock(lock, file)
            enter(as: "the other client")
            let value = increment(try program.read(file))
            try program.write([value], to: file)
            try program.files.sync(file)
            (values, holder) = (value...value, nil)
            try program.files.unlock(lock, Cancellation())
            program.pause(100_000)
        }
    }
}

/// Creates, writes and closes files, and sometimes syncs the mount.
final class FileCreator: RestartProgram {
    private let directory: InodeID
    private var number = 100
    private var step = 0
    private var handle: UInt64 = 0
    private var isIntact = false
    private var unconfirmed: [Int] = []
    private(set) var durable: [Int] = []
    private var isFinished = false

    init(_ scenario: RestartsScenario, in directory: InodeID) {
        self.directory = directory
        super.init(scenario)
    }

    func next(request: UInt64) -> KernelCall? {
        if isFinished { return nil }
        if step == 0, scenario.isStopping || scenario.random.chance(1, of: 8) { return sync() }
        defer { step = (step + 1) % 4 }
        if step == 0 { number += 1 }
        let (number, handle, directory) = (number, handle, directory)
        switch step {
        case 0:
            var made: UInt64 = 0
            return KernelCall(name: "create", isRepeatable: false) {
                made = $0.keep(try $0.program.open(number, in: directory), request: request)
            } reply: { [self] error in
                (self.handle, isIntact) = (made, true)
                if hasFailed("create", error) { step = 0 }
            }
        case 1:
            return KernelCall(name: "write", isRepeatable: false, reporting: handle) {
                try $0.program.write(PromisesProgram.content(number), to: $0.file(handle))
            } reply: { [self] in
                if hasFailed("write", $0) { isIntact = false }
            }
        case 2:
            return KernelCall(name: "close", reporting: handle) {
                try $0.files.close($0.file(handle), by: 0)
            } reply: { [self] in
                if !hasFailed("close", $0), isIntact { unconfirmed.append(number) }
            }
        default:
            return KernelCall(
                name: "release", serve: { $0.release(handle) }, reply: flawless("release"))
        }
    }

    private func sync() -> KernelCall {
        let isLast = scenario.isStopping
        return .sync(nil) { [self] error in
            if hasFailed("sync", error) {
                scenario.reached.insert("loss-reported")
            } else {
                durable += unconfirmed
            }
            (unconfirmed, isFinished) = ([], isLast)
        }
    }
}
