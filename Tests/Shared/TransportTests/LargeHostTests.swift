// The threads that a process derives from its cores and its memory.

import Base
import Foundation
import Platform
import Testing
import Transport
import Wire

struct LargeHostTests {
    @Test("The lowest limit among the cgroup's ancestors and the affinity mask applies")
    func limits() throws {
        let root = "/tmp/martlet-limits-\(getpid())"
        defer { try? FileManager.default.removeItem(atPath: root) }
        func write(_ text: String, to path: String) throws {
            let url = URL(fileURLWithPath: root + path)
            try FileManager.default.createDirectory(
                at: url.deletingLastPathComponent(), withIntermediateDirectories: true)
            try Data(text.utf8).write(to: url)
        }
        let online = sysconf(Int32(_SC_NPROCESSORS_ONLN))
        try write("0::/slice/unit\n", to: "/proc/self/cgroup")
        try write("max 100000\n", to: "/sys/fs/cgroup/slice/unit/cpu.max")
        try write("max\n", to: "/sys/fs/cgroup/slice/unit/memory.max")
        #expect(Resources.cores(below: root) == online)
        try write("Name:\tx\nCpus_allowed:\t00000010,00000000\n", to: "/proc/self/status")
        #expect(Resources.cores(below: root) == 1)
        try write("Cpus_allowed:\tffffffff\n", to: "/proc/self/status")
        try write("50000 100000\n", to: "/sys/fs/cgroup/slice/cpu.max")
        try write("1048576\n", to: "/sys/fs/cgroup/slice/memory.max")
        #expect(Resources.cores(below: root) == 1 && Resources.memory(below: root) == 1 << 20)
        try write("max\n", to: "/sys/fs/cgroup/slice/unit/pids.max")
        try write("Max processes   unlimited   unlimited   processes\n", to: "/proc/self/limits")
        #expect(Resources.coresWithinTaskLimit(below: root) > 4_096)
        try write("128\n", to: "/sys/fs/cgroup/slice/pids.max")
        #expect(Resources.coresWithinTaskLimit(below: root) == 8)
        try write("Max processes   20   4000   processes\n", to: "/proc/self/limits")
        #expect(Resources.coresWithinTaskLimit(below: root) == 2)

        #expect(Resources.scale(cores: 2, memory: 1 << 40) == 1)
        #expect(Resources.scale(cores: 64, memory: 4 << 30) == 1)
        #expect(Resources.scale(cores: 32, memory: 1 << 40) == 4)
        #expect(Resources.scale(cores: 256, memory: 1 << 40) == 8)
    }

    @Test("Jobs complete in their order, however long each takes")
    func sequence() {
        let (sequence, completed, third) = (WorkSequence(), Monitor<[Int]>([]), Latch())
        for number in 0..<1_000 {
            sequence.add(backlog: 8) {
                // With a second thread, later jobs overtake the first.
                if number == 0, Resources.cores > 1 { third.wait() }
                if number == 2 { third.signal() }
                return { completed.withLock { $0.append(number) } }
            }
        }
        sequence.wait()
        #expect(completed.withLock { $0 } == Array(0..<1_000))
    }

    @Test("Data uses all loops, and leaves the masters' loop alone if there are many")
    func loops() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = try server.listen()
        for (loops, threadCount) in [(2, 2), (4, 5)] {
            let credentials = Credentials(identity: identity(), keys: KeyRing(key))
            let dialer = Dialer(credentials: credentials, loops: loops)
            defer { dialer.shutDown() }
            let threads = Monitor<[pthread_t]>([])
            let note: @Sendable (Result<PeerConnection, TransportError>) -> Void = { result in
                if case .success = result { threads.update { $0.append(pthread_self()) } }
            }
            dialer.connect(to: address, result: note)
            for _ in 0..<8 { dialer.connectForData(to: address, result: note) }
            let found = threads.wait(atMost: .seconds(20)) { $0.count == 9 ? Set($0) : nil }
            #expect(found?.count == threadCount)
        }
    }
}
