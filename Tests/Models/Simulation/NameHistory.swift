// What programs did to names, and what may be found under one: each is changed by one thread, one
// call after the other, so it is a register with a single writer.

import Base
import Wire

/// The history that all programs of a run share.
final class NameHistory: @unchecked Sendable {
    struct Place: Hashable {
        var directory: InodeID
        var name: [UInt8]
    }
    /// A thread of a process.
    struct Writer: Hashable {
        var process: Int
        var thread: Int
    }
    /// What a program asks of the file system.
    enum Call {
        case make(Place, FileKind)
        case link(InodeID, Place)
        case unlink(Place)
        case removeDirectory(Place)
        case rename(Place, Place)
        case setMode(InodeID, UInt16)
        case lock(InodeID)
        case unlock(InodeID)
        case lookup(Place)
        case sync

        /// The names that it changes.
        var changed: [Place] {
            switch self {
            case .make(let place, _), .link(_, let place), .unlink(let place),
                .removeDirectory(let place):
                [place]
            case .rename(let old, let new): [old, new]
            case .setMode, .lock, .unlock, .lookup, .sync: []
            }
        }
    }
    /// One change of a name.
    private struct Write {
        var deed: Int
        var invoked: Int
        /// Nil: nobody knows whether it happened.
        var answered: Int?
        var value: InodeID?
    }
    /// A call that changes names.
    private struct Deed {
        var writer: Writer
        var effects: [(Place, InodeID?)]
        var answered: Int?
        /// It was synced, or somebody else saw it.
        var isSafe = false
    }
    /// Stands for the inode of a creation of whose answer nobody heard yet.
    private static let some = InodeID(rawValue: .max)
    private static func matches(_ expected: InodeID?, _ found: InodeID?) -> Bool {
        expected == found || expected == some && found != nil
    }
    private struct Open {
        var writer: Writer
        var call: Call
        var invoked: Int
        var deed: Int?
    }
    private var clock = 0
    private var writes: [Place: [Write]] = [:]
    private var open: [Open] = []
    private var deeds: [Deed] = []
    /// Those that are known and were not removed, as far as anybody was told.
    private(set) var directories: [InodeID] = [.root]
    /// By which deed a directory came: other processes hear of it when that is safe.
    private var births: [InodeID: Int] = [:]
    /// Who has a file locked, from the grant to the wish to give it back.
    private var locks: [InodeID: Writer] = [:]
    private var dead: Set<Int> = []
    /// What each looked for last.
    private var looks: [Writer: Place] = [:]

    /// Names of each writer, and directories where most happens: few of them meet often.
    private let names: Int
    private let places: Int

    init(random: inout SeededRandom) {
        names = 1 + random.below(5)
        places = 1 + random.below(6)
    }

    // MARK: Workload

    private func name(_ writer: Writer, _ random: inout SeededRandom) -> [UInt8] {
        Array("\(writer.process).\(writer.thread)-\(random.below(names))".utf8)
    }
    private func value(_ place: Place) -> InodeID? { writes[place]?.last?.value }

    func maker(of directory: InodeID) -> Int? {
        births[directory].map { deeds[$0].writer.process }
    }
    private func isKnown(_ directory: InodeID, to process: Int) -> Bool {
        guard let birth = births[directory] else { return true }
        return deeds[birth].isSafe || deeds[birth].writer.process == process
    }

    /// Something sensible for a thread to do next.
    func choose(_ writer: Writer, _ random: inout SeededRandom) -> Call {
        // Most of it happens where somebody was last.
        let known = directories.filter { isKnown($0, to: writer.process) }
        let pool = random.chance(1, of: 5) ? known[...] : known.suffix(places)
        func somewhere() -> InodeID { pool[pool.startIndex + random.below(pool.count)] }
        let place = Place(directory: somewhere(), name: self.name(writer, &random))
        /// Mostly something that is there.
        func existing() -> Place {
            for _ in 0..<4 {
                let other = Place(directory: somewhere(), name: self.name(writer, &random))
                if value(other) != nil { return other }
            }
            return place
        }
        func other(isNear: Bool) -> Place {
            Place(
                directory: isNear ? place.directory : somewhere(), name: self.name(writer, &random))
        }
        switch random.below(24) {
        case 0...7:
            let isDirectory = random.chance(1, of: 3) && directories.count < 40
            return .make(place, isDirectory ? .directory : .file)
        case 8, 9: return .unlink(existing())
        case 10, 11: return .removeDirectory(existing())
        case 12...15: return .rename(existing(), other(isNear: random.chance(3, of: 4)))
        case 16:
            if let inode = value(place) { return .link(inode, other(isNear: false)) }
        case 17:
            if let inode = value(place) { return .setMode(inode, UInt16(random.below(0o1000))) }
        case 18, 19:
            if let held = locks.filter({ $0.value == writer }).keys.min() { return .unlock(held) }
            let contested = locks.keys.sorted()
            let wanted =
                contested.isEmpty || random.chance(1, of: 2)
                ? value(place) : contested[random.below(contested.count)]
            if let wanted, wanted != Self.some { return .lock(wanted) }
        case 20: return .sync
        default: break
        }
        if let last = looks[writer], random.chance(2, of: 3) { return .lookup(last) }
        let other = Writer(process: random.below(5), thread: random.below(2))
        let name = self.name(random.chance(1, of: 2) ? writer : other, &random)
        looks[writer] = Place(directory: place.directory, name: name)
        return .lookup(looks[writer]!)
    }

    // MARK: Calls

    /// What a call changes if it succeeds.
    private func effects(_ call: Call, made: InodeID) -> [(Place, InodeID?)] {
        switch call {
        case .make(let place, _): return [(place, made)]
        case .link(let inode, let place): return [(place, inode)]
        case .rename(let old, let new):
            // Two names of one file stay as they are.
            let moved = value(old)
            if old == new || moved == value(new) { return [] }
            return [(new, moved), (old, nil)]
        default: return call.changed.map { ($0, nil) }
        }
    }

    func invoke(_ writer: Writer, _ call: Call) -> Int {
        clock += 1
        if case .unlock(let file) = call { locks[file] = nil }
        if case .removeDirectory(let place) = call, let gone = value(place), gone != .root {
            directories.removeAll { $0 == gone }
        }
        let effects = effects(call, made: Self.some)
        if !effects.isEmpty {
            deeds.append(Deed(writer: writer, effects: effects))
            for (place, value) in effects {
                writes[place, default: []].append(
                    Write(deed: deeds.count - 1, invoked: clock, answered: nil, value: value))
            }
        }
        open.append(
            Open(
                writer: writer, call: call, invoked: clock,
                deed: effects.isEmpty ? nil : deeds.count - 1))
        return open.count - 1
    }

    /// Returns what is wrong with an answer.
    func answer(_ index: Int, _ answer: Result<Attributes?, FileError>) -> String? {
        clock += 1
        let question = open[index]
        if let deed = question.deed { finish(deed, question, answer) }
        switch (question.call, answer) {
        case (_, .failure(.io)), (_, .failure(.interrupted)), (_, .failure(.timedOut)),
            (_, .failure(.noSpace)), (.sync, .failure):
            return "no reason to fail"
        case (.make(let place, _), .failure(.exists)):
            // Only the owner changes a name, so he knows why it may be refused.
            let isRight = value(place) != nil || !directories.contains(place.directory)
            return isRight ? nil : "nothing is there"
        case (.sync, .success):
            for index in deeds.indices
            where deeds[index].writer.process == question.writer.process
                && deeds[index].answered ?? .max < question.invoked
            { deeds[index].isSafe = true }
        case (.lock(let file), .success):
            let holder = locks.updateValue(question.writer, forKey: file) ?? question.writer
            return holder == question.writer ? nil : "\(holder) has it"
        case (.lookup(let place), _): return look(place, answer, question)
        default: break
        }
        return nil
    }
    private func finish(
        _ deed: Int, _ question: Open, _ answer: Result<Attributes?, FileError>
    ) {
        for (place, _) in deeds[deed].effects { writes[place]?.removeAll { $0.deed == deed } }
        deeds[deed].answered = clock
        deeds[deed].effects = []
        guard case .success(let attributes) = answer else { return }
        deeds[deed].effects = effects(question.call, made: attributes?.inode ?? Self.some)
        for (place, value) in deeds[deed].effects {
            writes[place, default: []].append(
                Write(deed: deed, invoked: question.invoked, answered: clock, value: value))
        }
        if case .make(_, .directory) = question.call, let made = attributes?.inode {
            directories.append(made)
            births[made] = deed
        }
    }
    private func look(
        _ place: Place, _ answer: Result<Attributes?, FileError>, _ question: Open
    ) -> String? {
        let found = try? answer.get()?.inode
        let all = writes[place] ?? []
        // Of what a dead process did some may be gone.
        if all.contains(where: { dead.contains(deeds[$0.deed].writer.process) }) { return nil }
        // The last that was over before the question, and those after it that had begun.
        let last = all.lastIndex { $0.answered.map { $0 < question.invoked } ?? false }
        let later = all[(last.map { $0 + 1 } ?? 0)...]
        let possible = [last.map { all[$0].value } ?? nil] + later.map(\.value)
        guard possible.contains(where: { Self.matches($0, found) }) else {
            return "possible: \(possible)"
        }
        // What another one has seen is never lost.
        let seen = all.filter { found != nil && $0.value == found }
        if seen.count == 1, deeds[seen[0].deed].writer.process != question.writer.process {
            deeds[seen[0].deed].isSafe = true
        }
        return nil
    }

    // MARK: What remains of the dead

    func died(_ process: Int) {
        dead.insert(process)
        locks = locks.filter { $0.value.process != process }
    }

    /// Whether the names of a thread that died are as after some of its first calls, with all that
    /// are safe; `find` says what is there now.
    func isPrefix(_ writer: Writer, _ find: (Place) -> InodeID?) -> Bool {
        let own = deeds.filter { $0.writer == writer }
        let places = Set(own.flatMap { $0.effects.map(\.0) })
        let now = Dictionary(uniqueKeysWithValues: places.map { ($0, find($0)) })
        var state: [Place: InodeID?] = [:]
        for place in places { state[place] = .some(nil) }
        let safe = (own.lastIndex(where: \.isSafe) ?? -1) + 1
        for count in 0...own.count {
            if count >= safe, places.allSatisfy({ Self.matches(state[$0]!, now[$0]!) }) {
                return true
            }
            guard count < own.count else { break }
            for (place, value) in own[count].effects { state[place] = value }
        }
        return false
    }
    /// In an order that is the same in each run.
    var known: [Place] {
        writes.keys.sorted {
            $0.directory != $1.directory
                ? $0.directory < $1.directory : $0.name.lexicographicallyPrecedes($1.name)
        }
    }
}
