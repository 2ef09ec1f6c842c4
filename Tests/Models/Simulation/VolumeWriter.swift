// A client of the scenario "volumes". It changes its own directory one call at a time, and writes
// its own stripes of a file that it shares with another client. It records each state.

import Base
import Client
import ClientData

final class VolumeWriter: @unchecked Sendable {
    /// The content of each file by number. The shared file has only this writer's stripes.
    typealias State = [Int: [UInt8]]
    static let shared = 9
    private static let stripe = 1_000

    let program: PromisesProgram
    let number: Int
    var directory = InodeID.root
    /// `states[n]` is the state after `n` calls. The last call may be in progress.
    private(set) var states: [State] = [[shared: []]]
    /// When each call began, and when it returned.
    private(set) var calls: [(start: Instant, end: Instant?)] = []
    private var handles: [Int: OpenFile] = [:]
    private var files: FileSystem { program.files }

    init(_ program: PromisesProgram, number: Int) {
        (self.program, self.number) = (program, number)
    }

    var completed: Int { calls.count { $0.end != nil } }

    func prepare(in root: InodeID) throws {
        directory = try program.makeDirectory(number, in: root)
        handles[Self.shared] = try program.open(Self.shared, in: root)
    }
    func finish() throws {
        for number in handles.keys.sorted() { try close(number) }
    }
    private func close(_ number: Int) throws {
        guard let file = handles.removeValue(forKey: number) else { return }
        defer { files.release(file) }
        try files.close(file, by: 0)
    }

    private func call(_ changes: [Int: [UInt8]?], _ body: () throws -> Void) rethrows {
        var state = states[states.count - 1]
        for (name, content) in changes { state[name] = content }
        states.append(state)
        program.world.say("writer \(number) begins: \(difference(of: state, from: calls.count))")
        calls.append((program.world.now, nil))
        try body()
        program.world.say("writer \(number) ends call \(calls.count)")
        calls[calls.count - 1].end = program.world.now
    }

    func step() throws {
        let (name, other) = (program.random.below(3), program.random.below(3))
        guard let old = states[states.count - 1][name] else {
            return try call([name: []]) {
                handles[name] = try program.open(name, in: directory)
            }
        }
        let file = try handles[name] ?? program.open(name, in: directory)
        handles[name] = file
        switch program.random.below(16) {
        case 0..<7:
            let offset = program.random.chance(1, of: 3) ? old.count : program.random.below(200_000)
            try write(
                name, at: min(offset, 300_000), PromisesProgram.content(states.count * 2 + number))
        case 7..<10:
            let offset = (program.random.below(70) * 2 + number) * Self.stripe
            try write(
                Self.shared, at: offset, PromisesProgram.content(states.count, length: Self.stripe))
        case 10, 11:
            let size = program.random.chance(1, of: 3) ? 0 : program.random.below(200_000)
            let resized = Array((old + [UInt8](repeating: 0, count: size)).prefix(size))
            try call([name: resized]) { try program.resize(file.inode, to: size) }
        case 12: try files.sync(file)
        case 13: try close(name)
        case 14 where other != name:
            try close(other)
            try call([other: old, name: nil]) {
                try files.rename(
                    directory, PromisesProgram.name(name), directory, PromisesProgram.name(other),
                    flags: [])
            }
            handles[other] = handles.removeValue(forKey: name)
        default:
            try call([name: nil]) { try files.unlink(directory, PromisesProgram.name(name)) }
            try close(name)
        }
    }

    private func write(_ name: Int, at offset: Int, _ bytes: [UInt8]) throws {
        guard let file = handles[name] else { throw FileError.badHandle }
        var content = states[states.count - 1][name] ?? []
        content += [UInt8](repeating: 0, count: max(0, offset + bytes.count - content.count))
        content.replaceSubrange(offset..<offset + bytes.count, with: bytes)
        try call([name: content]) { try program.write(bytes, to: file, at: offset) }
    }

    /// This writer's part of a volume or a snapshot, as another client reads it.
    func read(below root: InodeID, by reader: PromisesProgram) throws -> State {
        let own = try reader.files.lookup(root, PromisesProgram.name(number)).inode
        var state = State()
        for name in 0..<3 { state[name] = try reader.get(name, in: own) }
        var stripes = try reader.get(Self.shared, in: root) ?? []
        for index in stripes.indices where index / Self.stripe % 2 != number { stripes[index] = 0 }
        while stripes.last == 0 { stripes.removeLast() }
        state[Self.shared] = stripes
        return state
    }

    /// Where a state differs from that after some calls, for a failure's report.
    func difference(of state: State, from index: Int) -> String {
        let expected = states[index]
        return Set(state.keys).union(expected.keys).sorted().filter { state[$0] != expected[$0] }
            .map { name in
                let (found, wanted) = (state[name] ?? [], expected[name] ?? [])
                let offset = zip(found, wanted).prefix { $0 == $1 }.count
                return
                    "after call \(index) of writer \(number), file \(name): \(found.count) bytes, "
                    + "not \(wanted.count); equal up to \(offset)"
            }.joined(separator: "; ")
    }
}
