// Scenario "histories": two mounts make up to three changes to one file. Afterwards they and a
// client without a kernel must agree with a model. `History` maps seeds to histories.
//
//  check    guarantee
//  current  a lookup and an open show every change whose call has returned
//  errors   no call fails
//  space    removed files that nobody has open are deleted

import Base
import Client
import ClientKernel
import Wire

final class HistoriesScenario: StoryScenario, Scenario, @unchecked Sendable {
    private final class File {
        var content: [UInt8]
        var mode: UInt16 = 0o644
        /// Nil if a mount has chosen it.
        var modified: Timestamp?
        var label: [UInt8]?

        init(_ content: [UInt8]) { self.content = content }
    }
    /// Names 0 and 1 are in the first directory, and name 2 is in the second.
    private static let names = 0..<3
    private static let draft = 9
    private static let label = Array("user.label".utf8)

    private let history: History
    private lazy var programs = [writer, observer]
    private lazy var kernels = programs.map(SimKernel.init)
    private var directories: [InodeID] = []
    private var model: [Int: File] = [:]
    private var held: [[KernelHandle]] = [[], []]
    private var inodes: Set<InodeID> = []
    private var stamp: UInt8 = 0

    init(seed: UInt64, random: inout SeededRandom) {
        history = History(seed: seed)
        super.init(title: "\(history.caches)", masters: 1, clients: 3, random: &random)
    }

    func run() {
        let library = libraryClient(2)
        defer {
            end()
            library.process.end()
        }
        for kernel in kernels { kernel.mount() }
        begin(connectingAfter: .seconds(2))
        perform(library) { $0.connect() }
        prepare(library)
        for index in history.steps.indices { play(step: index) }
        let last = history.steps[history.steps.count - 1].mount
        for mount in [1 - last, last] { observe(through: mount) }
        perform(library) { [self] in try compare(with: $0, kernel: nil) }
        removeAll(library)
    }

    private func directory(_ name: Int) -> InodeID { directories[name == 2 ? 1 : 0] }
    private func find(_ name: Int, _ program: Program) throws -> Attributes? {
        do {
            let found = try program.files.lookup(directory(name), Program.name(name))
            inodes.insert(found.inode)
            return found
        } catch FileError.notFound {
            return nil
        }
    }

    // MARK: Prior states

    private func prepare(_ library: Program) {
        perform(writer) { [self] program in
            directories = try (0..<2).map { try program.makeDirectory($0, in: .root) }
            model[0] = try create(0, by: program)
        }
        if history.caches == .linked { perform(observer) { [self] _ in try apply(.link, on: 1) } }
        guard history.caches != .delegated else { return observe(through: 0) }
        perform(library) { [self] in try compare(with: $0, kernel: nil) }
        for mount in [1, 0, 1, 0] { observe(through: mount) }
        for mount in 0..<2 where history.caches == .opened {
            perform(programs[mount]) { [self] _ in
                held[mount].append(try kernels[mount].open(in: directories[0]))
            }
        }
    }

    private func create(_ name: Int, by program: Program) throws -> File {
        stamp += 1
        let file = File(Program.content(Int(stamp), length: 6_000))
        try program.put(name, file.content, in: directory(name))
        return file
    }

    // MARK: Steps

    private func play(step index: Int) {
        let (mount, call) = history.steps[index]
        let other = programs[1 - mount]
        guard index == history.steps.count - 1, case .crash(let isActor) = history.fault else {
            let isSuspended = history.fault == .suspension(step: index)
            if isSuspended { disconnect(other, from: world.nodes.indices) }
            start(programs[mount]) { [self] _ in try apply(call, on: mount) }
            if isSuspended {
                wait(Limits.shareTerm + Self.second)
                world.healNetwork()
                reached.insert("suspension")
            }
            return finish(programs[mount])
        }
        // A crash may lose whatever is not synced.
        for program in programs { perform(program) { try $0.files.syncAll() } }
        if !isActor { other.process.die() }
        perform(programs[mount]) { [self] program in
            try apply(call, on: mount)
            if call != .overwriteAndSync { try program.files.syncAll() }
        }
        if isActor { programs[mount].process.die() }
        reached.insert("crash")
    }

    /// Applies a call to the first name that exists, and to the model.
    private func apply(_ call: History.Call, on mount: Int) throws {
        let (program, kernel) = (programs[mount], kernels[mount])
        guard let (name, file) = model.min(by: { $0.key < $1.key }) else {
            model[0] = try create(0, by: program)
            return try program.files.syncAll()
        }
        guard let found = try find(name, program) else {
            return expect(false, "current", "\(history): mount \(mount) lacks name \(name)")
        }
        stamp += 1
        var changes = AttributeChanges()
        switch call {
        case .overwrite, .overwriteAndSync, .overwriteKeepingTime:
            let handle = try kernel.open(name, in: directory(name), write: true)
            try kernel.write([stamp], to: handle)
            (file.content[0], file.modified) = (stamp, nil)
            if call == .overwriteAndSync {
                held[mount].append(handle)
                return try program.files.sync(handle.file)
            }
            try kernel.close(handle)
            if call == .overwriteKeepingTime { file.modified = found.modified }
            changes.modified = file.modified.map { .at($0) }
        case .append:
            let handle = try kernel.open(name, in: directory(name), write: true)
            try kernel.write([stamp], to: handle, at: file.content.count)
            (file.content, file.modified) = (file.content + [stamp], nil)
            try kernel.close(handle)
        case .truncate:
            (file.content, file.modified) = (Array(file.content.dropLast(1_000)), nil)
            try kernel.truncate(found.inode, to: file.content.count)
        case .setTime:
            file.modified = Timestamp(nanoseconds: Int64(stamp) * 1_000_000_000)
            changes.modified = file.modified.map { .at($0) }
        case .setMode:
            file.mode ^= 0o100
            changes.mode = file.mode
        case .setAttribute:
            file.label = [stamp]
            try program.files.setExtendedAttribute(found.inode, Self.label, [stamp], flags: [])
        case .rename: try rename(name, to: name == 0 ? 1 : 0, file, by: program)
        case .move: try rename(name, to: name == 2 ? 1 : 2, file, by: program)
        case .link:
            guard let new = Self.names.last(where: { model[$0] == nil }) else { break }
            _ = try program.files.link(found.inode, directory(new), Program.name(new))
            model[new] = file
        case .unlink:
            try program.files.unlink(directory(name), Program.name(name))
            model[name] = nil
        case .replace:
            let new = try create(Self.draft, by: program)
            try rename(Self.draft, to: name, new, by: program)
        }
        guard changes != AttributeChanges() else { return }
        _ = try program.files.setAttributes(found.inode, changes, size: nil)
    }

    private func rename(_ old: Int, to new: Int, _ file: File, by program: Program) throws {
        // The kernel does not pass on a rename between two links of one file.
        guard model[new] !== file else { return }
        for name in [old, new] { _ = try find(name, program) }
        try program.files.rename(
            directory(old), Program.name(old), directory(new), Program.name(new), flags: [])
        (model[old], model[new]) = (nil, file)
    }

    // MARK: Checks

    private func observe(through mount: Int) {
        guard !programs[mount].process.isDead else { return }
        perform(programs[mount]) { [self] in try compare(with: $0, kernel: kernels[mount]) }
    }

    private func compare(with program: Program, kernel: SimKernel?) throws {
        for name in Self.names {
            func check(_ holds: Bool, _ subject: String) {
                let client = program.process.number
                expect(holds, "current", "\(history): \(subject) of name \(name) on \(client)")
            }
            let found = try find(name, program)
            check((found == nil) == (model[name] == nil), "existence")
            guard let found, let file = model[name] else { continue }
            check(found.size == file.content.count && found.mode == file.mode, "size or mode")
            check(found.links == model.values.count { $0 === file }, "links")
            check(found.modified == file.modified ?? found.modified, "mtime")
            let label = try? program.files.extendedAttribute(found.inode, Self.label)
            check(label == file.label, "extended attribute")
            guard let kernel else {
                check(try program.get(name, in: directory(name)) == file.content, "content")
                continue
            }
            let handle = try kernel.open(name, in: directory(name))
            check(try kernel.read(handle) == file.content, "content")
            try kernel.close(handle)
        }
    }

    private func removeAll(_ library: Program) {
        perform(library) { [self] program in
            for name in model.keys.sorted() {
                try program.files.unlink(directory(name), Program.name(name))
            }
        }
        for mount in 0..<2 where !programs[mount].process.isDead {
            perform(programs[mount]) { [self] program in
                for handle in held[mount] { try kernels[mount].close(handle) }
                for inode in inodes.sorted() {
                    program.process.kernelCache.forget(inode, count: .max)
                }
            }
        }
        // A client that has just looked a file up holds it for two renewals, and a dead one longer.
        let hasCrashed = programs.contains { $0.process.isDead }
        let limit = Limits.sessionRenewal * 3 + (hasCrashed ? Limits.sessionTerm : .zero)
        perform(library) { [self] program in
            let end = world.now + limit
            while try program.files.statistics().files > 1 + directories.count {
                guard world.now < end else { return expect(false, "space", "\(history)") }
                // A dead mount keeps its orphans until a request needs them (K48).
                if hasCrashed { _ = try program.files.ask(.spaceWait) }
                program.sleep(.milliseconds(500))
            }
        }
    }
}
