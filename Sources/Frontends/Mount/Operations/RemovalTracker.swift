// Numbers the removals of each process in volumes (V14).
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
    private struct Run {
        var number: UInt32
        var calls = 0
        var lastCall: Instant
    }
    private struct State {
        var runs = RecentTable<CallingProcess, Run?>(generation: 1_024)
        var creators = RecentTable<NamePlace, CallingProcess?>(generation: 4_096)
        var lastNumber: UInt32 = 0
    }
    /// These programs make one removal, however long they wait for a user or a directory.
    private static let tools = ["rm", "find"].map { Array($0.utf8) }
    private static let longestWait = Interval.seconds(600)

    private let fileSystem: FileSystem
    private let state = Locked(State())

    init(_ fileSystem: FileSystem) { self.fileSystem = fileSystem }

    func noteCreation(of name: [UInt8], in directory: InodeID, by request: FuseRequest) {
        let isTemporary = TemporaryKind(name: name) != nil && fileSystem.mayKeepDeleted(directory)
        let creator = isTemporary ? request.process : nil
        let known = CallingProcess.last(of: request.thread)
        state.withLock { state in
            if let known, case .some(.some) = state.runs[known] { state.runs.set(known, to: nil) }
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
        let (process, now) = (request.process, BootClock.now())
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
}
