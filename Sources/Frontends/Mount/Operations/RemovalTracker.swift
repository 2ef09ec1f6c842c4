// Identifies the process behind each removal in a volume, and numbers its removals (V14).
//
// A removal is a run of names that one process removes. It ends when the process creates a file or
// pauses. The time that a call spends in the mount is no pause.

import Base
import CFuse
import Client
import ClientSessions
import Glibc
import Platform

final class RemovalTracker: Sendable {
    private struct Process: Hashable {
        var id: UInt32
        var user: UInt32
        var program: [UInt8] = []
    }
    private struct Run {
        var number: UInt32
        var calls = 0
        var lastCall: Instant
    }
    private struct State {
        var threads = RecentTable<pid_t, (process: Process, read: Instant)>(generation: 1_024)
        var runs = RecentTable<Process, Run?>(generation: 1_024)
        var creators = RecentTable<NamePlace, Process?>(generation: 4_096)
        var lastNumber: UInt32 = 0
    }
    /// These programs make one removal, however long they wait for a user or a directory.
    private static let tools = ["rm", "find"].map { Array($0.utf8) }
    private static let longestWait = Interval.seconds(600)
    /// The time for which a thread ID is assumed to belong to the same process.
    private static let threadTerm = Interval.seconds(1)

    private let fileSystem: FileSystem
    private let state = Locked(State())

    init(_ fileSystem: FileSystem) { self.fileSystem = fileSystem }

    func noteCreation(of name: [UInt8], in directory: InodeID, by request: FuseRequest) {
        let isTemporary = TemporaryKind(name: name) != nil && fileSystem.mayKeepDeleted(directory)
        let creator = isTemporary ? process(of: request) : nil
        let thread = request.thread
        state.withLock { state in
            if let known = state.threads[thread] { state.runs.set(known.process, to: nil) }
            if isTemporary {
                state.creators.set(NamePlace(parent: directory, name: name), to: creator)
            }
        }
    }

    /// Runs `body`, which removes or replaces the name.
    func track(
        _ name: [UInt8], in directory: InodeID, by request: FuseRequest,
        _ body: (Remover?) throws(FileError) -> Void
    ) throws(FileError) {
        guard fileSystem.mayKeepDeleted(directory) else { return try body(nil) }
        let (process, now) = (process(of: request), BootClock.now())
        let pause = Self.tools.contains(process.program) ? Self.longestWait : Remover.pause
        let remover = state.withLock { state in
            let open = state.runs[process]?.flatMap {
                $0.calls > 0 || now - $0.lastCall < pause ? $0 : nil
            }
            if open == nil { state.lastNumber &+= 1 }
            var run = open ?? Run(number: state.lastNumber, lastCall: now)
            run.calls += 1
            state.runs.set(process, to: run)
            var remover = Remover(
                user: process.user, process: process.id, removal: run.number,
                program: process.program)
            let place = NamePlace(parent: directory, name: name)
            if case let creator?? = state.creators[place] {
                remover.isCreator = creator.id == process.id
                state.creators.set(place, to: nil)
            }
            return remover
        }
        defer {
            state.withLock { state in
                guard case var run?? = state.runs[process], run.number == remover.removal else {
                    return
                }
                (run.calls, run.lastCall) = (run.calls - 1, BootClock.now())
                state.runs.set(process, to: run)
            }
        }
        try body(remover)
    }

    private func process(of request: FuseRequest) -> Process {
        let (thread, user, now) = (request.thread, request.caller.user, BootClock.now())
        if let known = state.withLock({ $0.threads[thread] }), now - known.read < Self.threadTerm,
            known.process.user == user
        {
            return known.process
        }
        let id = readProcessField("Tgid", in: "status", of: thread).flatMap { pid_t($0) } ?? thread
        let program = readProcessFile("comm", of: id).map { Array($0.utf8.dropLast()) }
        let process = Process(id: UInt32(bitPattern: id), user: user, program: program ?? [])
        state.withLock { $0.threads.set(thread, to: (process, now)) }
        return process
    }
}

/// The value of a line `FIELD:\tVALUE` in a file of /proc/TID.
func readProcessField(_ field: String, in file: String, of thread: pid_t) -> String? {
    let prefix = "\(field):\t".utf8
    return readProcessFile(file, of: thread)?.utf8.split(separator: UInt8(ascii: "\n"))
        .first { $0.starts(with: prefix) }.flatMap { String($0.dropFirst(prefix.count)) }
}
