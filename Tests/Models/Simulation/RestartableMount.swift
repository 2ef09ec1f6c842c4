// A mount whose process can be replaced, and the kernel in front of it. The kernel keeps its
// handles and its unanswered calls, and treats those as `InheritedRequests` does.

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions
import Platform

/// A system call of a program on the mount.
struct KernelCall {
    let name: String
    /// A successor serves it again. Any other call fails with EIO.
    var isRepeatable = true
    /// A suspension does not wait for it.
    var waitsForLock = false
    /// The handle whose errors the call reports.
    var reporting: UInt64?
    /// Runs in a mount process. A call without it syncs `reporting`, or else the whole mount.
    var serve: ((RestartableMount.Server) throws -> Void)?
    /// The program sees the result.
    var reply: (FileError?) -> Void

    /// Syncs a handle, or the whole mount if that is nil.
    static func sync(_ handle: UInt64?, reply: @escaping (FileError?) -> Void) -> KernelCall {
        KernelCall(name: handle == nil ? "sync" : "fsync", reporting: handle, reply: reply)
    }
}

final class RestartableMount: @unchecked Sendable {
    /// One mount process.
    final class Server: @unchecked Sendable {
        let program: PromisesProgram
        fileprivate(set) var handles: [UInt64: OpenFile] = [:]
        fileprivate var isServing = false
        var files: FileSystem { program.files }

        fileprivate init(_ program: PromisesProgram) { self.program = program }

        /// Errors: io (the handle's file was lost).
        func file(_ handle: UInt64) throws(FileError) -> OpenFile {
            guard let file = handles[handle] else { throw .io }
            return file
        }
        /// Gives the kernel a handle in the reply to `request`.
        func keep(_ file: OpenFile, request: UInt64 = 0) -> UInt64 {
            files.keep(file, isDirect: false, request: request)
            return hold(file)
        }
        /// The same for a handle that `SimKernel` has recorded.
        func hold(_ file: OpenFile) -> UInt64 {
            handles[file.number] = file
            return file.number
        }
        func release(_ handle: UInt64) {
            if let file = handles.removeValue(forKey: handle) { files.release(file) }
        }
        fileprivate func serve(_ call: KernelCall, _ report: SyncReport) throws {
            if let serve = call.serve { return try serve(self) }
            guard let handle = call.reporting else { return try files.syncAll(report: report) }
            try files.sync(file(handle), report: report)
        }
    }
    /// A program. It makes one call at a time, and is done when `next` returns nil.
    private final class Caller: @unchecked Sendable {
        let next: (_ request: UInt64) -> KernelCall?
        var pending: (call: KernelCall, request: UInt64)?
        var isDone = false

        init(_ next: @escaping (UInt64) -> KernelCall?) { self.next = next }
    }

    private let scenario: StoryScenario
    private let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 20, alignment: 8)
    private var callers: [Caller] = []
    private var lastRequest: UInt64 = 0
    private var isPaused = false
    private(set) var servers: [Server] = []
    /// The number of processes that have died without a suspension.
    private(set) var crashes = 0
    /// The directory of an exclusive mount.
    var locked: InodeID?
    /// The process from which the calls come.
    var caller: UInt64? = 1
    /// Runs in each successor before it serves.
    var didTakeOver: (Server, InheritedState) -> Void = { _, _ in }

    init(_ scenario: StoryScenario) {
        self.scenario = scenario
        memory.initializeMemory(as: UInt8.self, repeating: 0)
    }

    var server: Server { servers[servers.count - 1] }
    var isServing: Bool { server.isServing && !server.program.process.isDead }
    var isIdle: Bool { callers.allSatisfy(\.isDone) }
    var pendingCalls: [String] { callers.compactMap { $0.pending?.call.name } }

    func end() {
        for server in servers { server.program.process.end() }
        (callers, servers, didTakeOver) = ([], [], { _, _ in })
        memory.deallocate()
    }

    /// Starts the first process, or the successor of a dead one.
    func start() {
        var options = ClientOptions(
            label: "mount", cacheBytes: 1 << 20, writeBufferBytes: 4 << 20, usesJournal: true)
        options.callingProcess = { [unowned self] in caller }
        options.recovery = try? RecoveryLog(memory)
        scenario.expect(options.recovery != nil, "errors", "the recovery log is unreadable")
        let process = SimProcess(
            number: 2 + servers.count, world: scenario.world,
            masters: ReplicasScenario.addresses(scenario.masters), options: options,
            random: &scenario.random)
        let new = Server(PromisesProgram(process, random: &scenario.random))
        let isFirst = servers.isEmpty
        servers.append(new)
        isPaused = false
        scenario.start(new.program) { [self] program in
            program.connect()
            let lock = locked.map { MountLock(on: $0, group: 0, owner: 1) }
            if !isFirst {
                try takeOver(new, lock)
            } else if let lock {
                try new.files.masters.require(lock, Deadline(at: nil))
            }
            new.isServing = true
            for caller in callers { serve(caller, in: new) }
        }
    }

    private func takeOver(_ new: Server, _ lock: MountLock?) throws {
        let abandoned = Set(callers.compactMap { $0.pending?.request })
        let state = try new.files.takeOver(abandoned: abandoned, failed: [], lock: lock)
        for handle in state.handles { new.handles[handle.file.number] = handle.file }
        didTakeOver(new, state)
        for caller in callers where caller.pending?.call.isRepeatable == false {
            scenario.reached.insert("call-failed")
            caller.pending.take()?.call.reply(.io)
        }
    }

    /// Runs `body` in the current process, once that serves.
    func perform(_ body: @escaping @Sendable (Server) throws -> Void) {
        scenario.waitUntil("the takeover") { isServing }
        scenario.perform(server.program) { [server] _ in try body(server) }
    }

    func add(_ next: @escaping (_ request: UInt64) -> KernelCall?) {
        callers.append(Caller(next))
        if isServing { serve(callers[callers.count - 1], in: server) }
    }

    private func serve(_ caller: Caller, in server: Server) {
        server.program.process.start { [self] in
            while !caller.isDone {
                while isPaused { server.program.pause(500) }
                lastRequest += 1
                let next = caller.pending ?? caller.next(lastRequest).map { ($0, lastRequest) }
                guard let (call, _) = next else {
                    caller.isDone = true
                    return
                }
                caller.pending = next
                var failure: FileError?
                let report = SyncReport()
                do { try server.serve(call, report) } catch {
                    failure = error as? FileError ?? .invalid
                }
                // The process can die between the work and the reply.
                server.program.pause(failure == nil ? 1_000 : 20_000)
                caller.pending = nil
                call.reply(failure)
                let file = call.reporting.flatMap { server.handles[$0] }
                server.files.confirm(report, of: failure == nil ? nil : file)
                server.program.pause(15_000)
            }
        }
    }

    func crash() {
        crashes += 1
        kill()
    }

    /// Suspends the process as `Handover` does, and ends it.
    func suspend() {
        scenario.perform(server.program) { [self] program in
            let end = program.process.threads.now + .seconds(60)
            let suspension = try Suspension(of: program.process.kernelCache, until: end)
            try suspension.prepare(until: end)
            isPaused = true
            while callers.contains(where: { $0.pending?.call.waitsForLock == false }) {
                program.pause(500)
            }
            try suspension.complete(until: end)
        }
        kill()
    }

    private func kill() {
        let world = scenario.world
        server.program.process.die()
        let place = world.nodes.count + server.program.process.number
        // The servers notice the closed connections, unless the packets are delayed.
        guard scenario.random.chance(3, of: 4) else { return }
        for node in world.nodes.indices { world.breakLink(node, place, isTold: true) }
    }
}
