// What every program of the simulator is: threads in a process that uses the real client.

import Base
import Client
import ClientAdmin
import ClientSessions
import Platform

/// A program; what its threads do is a subclass's.
class SimProgram: @unchecked Sendable {
    let process: SimProcess
    let world: World
    var random: SeededRandom
    var files: FileSystem { process.files }
    var isStopping = false
    private var running = 0
    var reached: Set<String> = []
    /// What each thread does, for a report.
    var doings: [Int: String] = [:]

    init(_ process: SimProcess, random: inout SeededRandom) {
        self.process = process
        world = process.world
        self.random = random.fork()
    }

    var isIdle: Bool { process.isDead || running == 0 }
    var state: String {
        "process \(process.number): \(doings.sorted { $0.key < $1.key }.map(\.value))"
    }

    /// Runs something in a thread of its own.
    func run(_ body: @escaping @Sendable () -> Void) {
        running += 1
        process.start { [self] in
            body()
            running -= 1
        }
    }
    /// Waits until the client is connected.
    func connect() {
        while true {
            do throws(ClientError) { return try files.connect() } catch { pause(20_000) }
        }
    }
    func allow(_ key: ClientKey) throws {
        if let refusal = try files.admin.operate(.allow(key)) { throw refusal }
    }
    /// Up to twice as long.
    func pause(_ microseconds: Int) {
        let host = Host.current!
        let time = Interval.microseconds(Int64(1 + random.below(2 * microseconds)))
        host.sleep(for: nil, until: host.now + time)
    }
}
