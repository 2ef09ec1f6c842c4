// Scenario "exclusive": a mount holds the lock of its directory, and another client wants it (K44).
//
//  check        guarantee
//  exclusion    the lock is never free while the mount can write, not even during a takeover
//  wrong-data   no change of a mount takes effect after another client has got its lock
//  errors       a mount that has lost its session continues if no other client has the lock
//  liveness     the lock of a silent mount is free soon after its session term

import Base
import Client
import ClientData
import ClientSessions
import Wire

final class ExclusiveScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable { case takeovers, returning, replaced }
    private static let mostProcesses = 4

    private let story: Story
    private lazy var mount = RestartableMount(self)
    private var directory = InodeID.root
    private var handle: UInt64 = 0
    private var isStopping = false

    init(seed: UInt64, random: inout SeededRandom) {
        story = Story.allCases[Int(seed % UInt64(Story.allCases.count))]
        super.init(title: story.rawValue, clients: 2 + Self.mostProcesses, random: &random)
    }

    func run() {
        defer {
            mount.end()
            end()
        }
        begin(connectingAfter: .seconds(2))
        perform(observer) { [self] in
            directory = try $0.makeDirectory(1, in: .root)
            try $0.files.syncAll()
        }
        mount.locked = directory
        mount.start()
        mount.perform { [self] server in
            handle = server.keep(try server.program.open(2, in: directory))
            try overwrite([1], server)
        }
        switch story {
        case .takeovers: replaceProcesses()
        case .returning: returnAlone()
        case .replaced: returnToRival()
        }
    }

    private func overwrite(_ bytes: [UInt8], _ server: RestartableMount.Server) throws {
        try server.program.write(bytes, to: server.file(handle))
        try server.files.sync(server.file(handle))
    }

    private func takesLock(_ rival: Program) throws -> Bool {
        let range = MountLock(on: directory, group: 0, owner: 2).range
        let reply = try rival.files.masters.send(.lock(range), in: nil, Deadline(at: nil))
        if case .opened = try reply.annotatedOutcome().outcome { return true }
        return false
    }

    private func replaceProcesses() {
        start(observer) { [self] rival in
            while !isStopping {
                expect(try !takesLock(rival), "exclusion", "the lock is free during a takeover")
                rival.pause(2_000)
            }
        }
        for _ in 1..<Self.mostProcesses {
            waitRandomly(upTo: 1_500)
            if mount.isServing, random.chance(1, of: 2) { mount.suspend() } else { mount.crash() }
            mount.start()
        }
        mount.perform { [self] in try overwrite([2], $0) }
        isStopping = true
        finish(observer)
    }

    /// The mount is cut off, or has no process, while `meanwhile` runs.
    private func silenceMount(meanwhile: () -> Void) {
        let crashes = random.chance(1, of: 2)
        reached.insert("\(story)-after-\(crashes ? "crash" : "partition")")
        disconnect(mount.server.program, from: world.nodes.indices)
        if crashes { mount.crash() }
        meanwhile()
        world.healNetwork()
        if crashes { mount.start() }
    }

    private func returnAlone() {
        // The mount can return before, during or after the fence of its session.
        silenceMount {
            wait(Limits.sessionTerm * 9 / 10)
            waitRandomly(upTo: 8_000)
        }
        wait(Limits.sessionRenewal * 2)
        mount.perform { [self] in try overwrite([2], $0) }
        perform(observer) { [self] in
            expect(try !takesLock($0), "exclusion", "the mount writes without its lock")
        }
    }

    private func returnToRival() {
        mount.perform { [self] in try $0.program.write([2], to: $0.file(handle)) }
        silenceMount {
            let deadline = world.now + Limits.sessionTerm + .seconds(10)
            perform(observer) { [self] rival in
                while try !takesLock(rival) { rival.pause(200_000) }
                try rival.put(2, [3], in: directory)
                try rival.files.syncAll()
            }
            expect(world.now < deadline, "liveness", "the lock outlasts its session")
        }
        mount.perform { [self] server in
            for _ in 0..<3 {
                expect((try? overwrite([4], server)) == nil, "exclusion", "a sync succeeds")
                try? server.program.makeEmptyFile(3, in: directory)
            }
            expect(server.files.masters.lockRefusal != nil, "liveness", "the mount does not end")
        }
        wait(.seconds(3))
        perform(writer) { [self] in
            expect(try $0.get(2, in: directory) == [3], "wrong-data", "the old mount has written")
            expect(try $0.get(3, in: directory) == nil, "wrong-data", "it has created a file")
        }
    }
}
