// Scenario "volumes": two real clients write in a volume under faults, while an operator takes and
// removes snapshots and a layer worker merges. One of the clients may be a guest.
//
//  check        what holds
//  snapshot     a snapshot has every call that returned before its command began (V1, V2)
//  order        a snapshot that has a call also has all that returned before that call began
//  frozen       a snapshot never changes, whatever is written, merged, cloned or moved (V3 to V7)
//  live         the live files and the clones have what was written to them
//  deleted      a file that is removed with buffered writes can be restored with them (V11)
//  copy         a received or restored snapshot equals its source; a wrong base is refused (V13)
//  pause        without faults, no call waits for longer than a barrier may pause it (V2)
//  quota        racing writers fill a quota and do not exceed it (V8)
//  metadata     a metadata limit stops racing creators, and loses none of their files (V30)
//  goal         after a change of goal, all data reaches the new goal (V12)
//  space        once everything is removed, no set has a chunk

import Base
import Client
import ClientAdmin
import ClientData
import LayerWorker
import MartletKit
import VolumeTools
import Wire

final class VolumesScenario: StoryScenario, Scenario, @unchecked Sendable {
    private struct Snapshot {
        let name: String
        let id: BarrierNumber
        let states: [VolumeWriter.State]
    }
    private let volume = VolumeID(rawValue: 1)
    private var root = InodeID.root
    private var settings = VolumeSettings()
    private var writers: [VolumeWriter] = []
    private var snapshots: [Snapshot] = []
    /// The directories that were created under a metadata limit.
    private var acknowledged: [NamePlace] = []
    private var admin: Program!
    private var worker: Program!
    private let key: UInt64?
    /// In half of the runs, the commands keep everything in temporary files.
    private var service: VolumeService {
        VolumeService(admin.files, spill: masters == 1 ? .standard : SpillSpace(memory: 0))
    }

    init(random: inout SeededRandom) {
        key = random.chance(1, of: 3) ? 1 : nil
        super.init(title: "volumes", clients: 4, observerKey: key, random: &random)
        admin = libraryClient(2)
        worker = libraryClient(3)
        writers = [VolumeWriter(writer, number: 0), VolumeWriter(observer, number: 1)]
    }

    func run() {
        defer {
            end()
            for program in [admin, worker] { program?.process.end() }
        }
        start(admin) { [self] program in
            program.connect()
            guard let key else { return }
            try program.allow(ClientKey(id: key, name: "guest", squashesRoot: false))
            reached.insert("guest")
        }
        begin(connectingAfter: .seconds(2))
        finish(admin)
        start(worker) { program in
            program.connect()
            LayerWorker(program.files).run()
        }
        perform(admin) { [self] program in root = try program.makeDirectory(0, in: .root) }
        let convertsLate = random.chance(1, of: 2)
        if !convertsLate { perform(admin) { [self] _ in try createVolume() } }
        for writer in writers {
            perform(writer.program) { [self] _ in try writer.prepare(in: root) }
        }
        takeSnapshots(converting: convertsLate)
        perform(admin) { [self] _ in try checkAll() }
        perform(admin) { [self] _ in try writeToClone() }
        if random.chance(1, of: 4) { undelete() }
        if random.chance(1, of: 6) { withFaults { [self] in try sendSnapshots() } }
        if !writer.process.isDead, random.chance(1, of: 3) {
            raceForMetadata()
            raceForQuota()
        }
        perform(admin) { [self] _ in try thinSnapshots() }
        if !reached.contains("quota"), random.chance(1, of: 4) {
            withFaults { [self] in try restoreSnapshot() }
        }
        perform(admin) { [self] _ in try removeEverything() }
    }

    // MARK: The operator

    private func submit(_ change: VolumeChange) throws {
        while case .refused(let refusal) = try admin.files.submit(change) {
            guard [.leaseHeld, .truncationPending].contains(refusal.cause) else { throw refusal }
            reached.insert("barrier-failed")
            expect(chaos != nil || writer.process.isDead, "pause", "\(refusal)")
        }
    }
    private func status() throws -> VolumeStatus? {
        guard
            case .volumeDetails(let all, _, _, _) = try admin.files.ask(
                .volumeDetails(after: .none))
        else {
            throw FileError.io
        }
        return all.first
    }
    private func createVolume() throws {
        try submit(.create(root))
        while try status()?.volume.state != .active { admin.pause(20_000) }
    }

    private func withFaults(_ body: @escaping @Sendable () throws -> Void) {
        guard world.failure == nil else { return }
        chaos?.begin(until: world.now + .seconds(1))
        start(admin) { _ in try body() }
        wait(.seconds(1))
        chaos?.calm()
        finish(admin)
    }

    private func takeSnapshots(converting: Bool) {
        for writer in writers {
            start(writer.program) { program in
                while !program.isStopping {
                    try writer.step()
                    program.pause([1_000, 10_000, 100_000][program.random.below(3)])
                }
                try writer.finish()
            }
        }
        waitRandomly(upTo: 300)
        if random.chance(3, of: 4) {
            chaos = Chaos(
                world: world, swarm: Swarm(random: &random, allowed: FaultKind.usual),
                random: &random)
            chaos?.begin(until: world.now + .seconds(4))
        }
        start(admin) { [self] program in
            if converting { try createVolume() }
            for number in 0..<6 {
                try takeSnapshot("s\(number)")
                if program.random.chance(1, of: 3) { try removeSnapshot() }
                if program.random.chance(1, of: 8) {
                    settings.goal = [nil, 2, 3][program.random.below(3)]
                    try submit(.configure(volume, settings))
                    reached.insert("goal")
                }
                program.pause(200_000)
            }
        }
        waitRandomly(upTo: 3_000)
        if random.chance(1, of: 8) {
            writer.process.die()
            reached.insert("writer-died")
        }
        wait(.seconds(1))
        chaos?.calm()
        // The writers would otherwise go on for the whole term of a dead client's session.
        wait(.seconds(2))
        for writer in writers { writer.program.isStopping = true }
        for program in [admin!, writer, observer] { finish(program) }
        guard chaos == nil, !writer.process.isDead else { return }
        for call in writers.flatMap(\.calls) {
            let time = (call.end ?? world.now) - call.start
            expect(time <= Limits.barrierPause, "pause", "a call took \(time)")
        }
    }

    private func takeSnapshot(_ name: String) throws {
        let least = writers.map(\.completed)
        try submit(.snapshot(volume, name: name, .manual, identity: admin.random.next() | 1))
        let most = writers.map(\.calls.count)
        guard case .snapshotDetails(let all) = try admin.files.ask(.snapshotDetails(volume)),
            let id = all.last?.id
        else { throw FileError.io }
        let wasDead = writers.map(\.program.process.isDead)
        let states = try writers.map { try $0.read(below: root.inSnapshot(id), by: admin) }
        snapshots.append(Snapshot(name: name, id: id, states: states))
        // The first call that each writer's part may lack, and the last one that it must contain.
        var (lacking, contained) = ([Instant](), [Instant]())
        for (index, writer) in writers.enumerated() where !wasDead[index] {
            let matches = (least[index]...most[index]).filter { writer.states[$0] == states[index] }
            guard let first = matches.first, let last = matches.last else {
                let details = (least[index]...most[index]).map {
                    writer.difference(of: states[index], from: $0)
                }
                return expect(
                    false, "snapshot", "\(name): \(details.prefix(20).joined(separator: "\n  "))")
            }
            if first > 0 { contained.append(writer.calls[first - 1].start) }
            if let end = writer.calls.dropFirst(last).first?.end { lacking.append(end) }
        }
        expect(contained.max() ?? .zero <= lacking.min() ?? world.now, "order", name)
    }

    private func removeSnapshot() throws {
        try submit(.removeSnapshot(snapshots.remove(at: admin.random.below(snapshots.count)).id))
    }

    // MARK: Checks

    private func checkAll() throws {
        for (index, writer) in writers.enumerated() {
            for snapshot in snapshots {
                let state = try writer.read(below: root.inSnapshot(snapshot.id), by: admin)
                expect(
                    state == snapshot.states[index], "frozen",
                    "snapshot \(snapshot.id), writer \(index)")
            }
            guard !writer.program.process.isDead else { continue }
            let state = try writer.read(below: root, by: admin)
            expect(
                state == writer.states.last, "live",
                writer.difference(of: state, from: writer.completed))
        }
    }

    /// Clones a file to the root of the cell, which is in no volume.
    private func writeToClone() throws {
        guard let snapshot = snapshots.last, var content = snapshot.states[1][0] else { return }
        let directory = writers[1].directory.inSnapshot(snapshot.id)
        let source = try admin.files.lookup(directory, Program.name(0)).inode
        try submit(.clone([CloneItem(source, .create, .root, name: Program.name(5))]))
        let (file, offset) = (try admin.open(5, in: .root), content.count / 2)
        defer { admin.files.release(file) }
        try admin.write([1, 2, 3], to: file, at: offset)
        try admin.files.close(file, by: 0)
        content.replaceSubrange(offset..<min(offset + 3, content.count), with: [1, 2, 3])
        expect(try admin.get(5, in: .root) == content, "live", "the clone differs")
        reached.insert("clone")
        // A server-side copy would see only the top layer.
        let copy = try admin.open(6, in: .root)
        defer { admin.files.release(copy) }
        var done: UInt64 = 0
        while done < content.count {
            done += try admin.files.editor.copy(
                file, from: done, to: copy, at: done, count: 1 << 20)
        }
        try admin.files.close(copy, by: 0)
        expect(try admin.get(6, in: .root) == content, "live", "a copy of the clone differs")
        try admin.files.unlink(.root, Program.name(6))
    }

    private func undelete() {
        let content = Program.content(8)
        perform(observer) { [self] program in
            // A close in a new directory does not flush.
            let directory = try program.makeDirectory(8, in: root)
            try program.put(8, content, in: directory)
            try program.files.unlink(directory, Program.name(8))
            try program.files.syncAll()
        }
        perform(admin) { [self] program in
            let deleted = try DeletedFiles(service, at: RemotePath("/file-0/file-8/file-8"))
            var options = DeletedFiles.Options()
            options.isLast = true
            let result = try deleted.restore(options, ToolProgress())
            let directory = try program.files.lookup(root, Program.name(8)).inode
            expect(try program.get(8, in: directory) == content, "deleted", "\(result)")
            reached.insert("undelete")
        }
    }

    private func expectCopy(of snapshot: Snapshot, below root: InodeID) throws {
        let states = try writers.map { try $0.read(below: root, by: admin) }
        expect(states == snapshot.states, "copy", "a copy of \(snapshot.name) differs")
    }

    /// Sends the first three snapshots to a second volume, and removes that volume's content.
    private func sendSnapshots() throws {
        let (path, target) = (try RemotePath("/file-1"), try admin.makeDirectory(1, in: .root))
        try submit(.create(target))
        while try service.volume(at: path).volume.state != .active { admin.pause(20_000) }
        let source = try service.volume(at: RemotePath("/file-0"))
        let all = try service.snapshots(of: source)
        func send(_ index: Int, from base: Int?) throws(MartletError) -> VolumeSnapshot {
            let stream = try service.stream(of: all[index], from: base.map { all[$0] }, in: source)
            return try service.receive(stream, into: service.volume(at: path))
        }
        for (index, snapshot) in snapshots.prefix(3).enumerated() {
            if index == 2 {
                expect((try? send(2, from: 0)) == nil, "copy", "a wrong base was accepted")
            }
            let received = try send(index, from: index > 0 ? index - 1 : nil)
            try expectCopy(of: snapshot, below: target.inSnapshot(received.id))
            reached.insert("send-\(index)")
        }
        let mirror = try service.volume(at: path)
        for received in try service.snapshots(of: mirror) {
            for tag in received.holds { try service.setHold(tag, on: received, false) }
            try submit(.removeSnapshot(received.id))
        }
        try submit(.mirror(mirror.volume.id, nil))
        try admin.removeContent(of: target)
        try DeletedFiles(service, at: path).purge(ToolProgress())
    }

    private func restoreSnapshot() throws {
        guard let snapshot = snapshots.first else { return }
        let status = try service.volume(at: RemotePath("/file-0"))
        let safety = try TreeRestore(status, service, ToolProgress())
            .restore(service.snapshot(snapshot.name, of: status))
        try expectCopy(of: snapshot, below: root)
        try submit(.removeSnapshot(safety.id))
        reached.insert("restore")
    }

    private func raceForMetadata() {
        perform(admin) { [self] _ in
            let used = try service.status(of: volume)?.metadata.total ?? 0
            try submit(.limitMetadata(volume, used + 24 * VolumeMetadata.Cost.inode))
        }
        for writer in writers {
            start(writer.program) { [self] program in
                do {
                    for number in 1_000..<1_200 {
                        _ = try program.makeDirectory(number, in: writer.directory)
                        acknowledged.append(
                            NamePlace(parent: writer.directory, name: Program.name(number)))
                    }
                    expect(false, "metadata", "the limit refused nothing")
                } catch FileError.quota { reached.insert("metadata-limit") }
            }
        }
        for writer in writers { finish(writer.program) }
        perform(admin) { [self] program in
            for place in acknowledged { _ = try program.files.lookup(place.parent, place.name) }
            try submit(.limitMetadata(volume, nil))
        }
    }

    private func raceForQuota() {
        let piece = 15_000
        perform(admin) { [self] _ in
            settings.quota.bytes = (try status()?.used.bytes ?? 0) + UInt64(30 * piece)
            try submit(.configure(volume, settings))
        }
        for writer in writers {
            start(writer.program) { program in
                let file = try program.open(7, in: writer.directory)
                defer { program.files.release(file) }
                do {
                    for count in 0..<100 {
                        try program.write(
                            Program.content(count, length: piece), to: file, at: count * piece)
                    }
                } catch FileError.quota {}
                try program.files.close(file, by: 0)
            }
        }
        for writer in writers { finish(writer.program) }
        perform(admin) { [self] program in
            let sizes = try writers.map {
                try program.files.lookup($0.directory, Program.name(7)).size
            }
            // Orphans that were released meanwhile have made more room.
            expect(sizes.reduce(0, +) >= 30 * piece, "quota", "only \(sizes) were written")
            let used = try status()?.used.bytes ?? .max
            expect(used <= settings.quota.bytes, "quota", "\(used) of \(settings.quota.bytes)")
            reached.insert("quota")
        }
    }

    private func thinSnapshots() throws {
        while snapshots.count > 1 {
            try removeSnapshot()
            admin.pause(1_000_000)
            try checkAll()
        }
        let deadline = world.now + .seconds(80)
        while try status()?.movingBytes != 0, world.failure == nil {
            expect(world.now < deadline, "goal", "data is still not at the goal")
            admin.pause(500_000)
        }
        try checkAll()
    }

    private func removeEverything() throws {
        while !snapshots.isEmpty { try removeSnapshot() }
        try admin.removeContent(of: root)
        if reached.contains("clone") { try admin.files.unlink(.root, Program.name(5)) }
        settings.keepDeletedSeconds = 0
        try submit(.configure(volume, settings))
        let deadline = world.now + .seconds(80)
        while world.failure == nil {
            // A dead mount keeps its orphans until a request needs them (K48).
            if writer.process.isDead { _ = try admin.files.ask(.spaceWait) }
            let chunks = try admin.files.admin.map(after: .none, nil).sets.reduce(0) {
                $0 + $1.chunks
            }
            let used = try status()?.used
            if chunks == 0, used == VolumeUsage(files: 1) { return }
            expect(world.now < deadline, "space", "\(chunks) chunks and \(used ?? .zero) remain")
            admin.pause(500_000)
        }
    }
}
