// One staged mount, and the `martlet mount` process that serves it.

import Base
import Logging
import MartletKit
import Mount
import Platform

/// How the plugin runs `martlet mount`.
struct MountProgram: Sendable {
    private static let startLimit = Interval.seconds(60)

    let path: String
    let access: CellAccess

    func directory(of record: MountRecord) -> RemotePath {
        RemotePath(names: access.root.names + record.directory.names)
    }

    func start(_ record: MountRecord, takingOver held: HeldMount?) throws -> SupervisedMount {
        // Two static volumes may name one directory, and do not exclude each other.
        let group = Checksum(of: Array(record.volume.utf8)).value
        let lock = record.isExclusive ? ["exclusive=\(group)"] : []
        let arguments = [
            "mount", "\(access.cell):\(directory(of: record).bytes.text)", record.staging,
            "--foreground", "--key", access.key, "-o",
            (["keeper"] + lock + record.options).joined(separator: ","),
        ]
        do {
            return try SupervisedMount.start(
                program: path, arguments: arguments,
                takingOver: held?.inheritance,
                within: Self.startLimit)
        } catch {
            let mode = record.isExclusive ? ", whose first access mode allows one node" : ""
            throw DriverError(
                .unavailable, "cannot mount the volume \(record.volume)\(mode): \(error)")
        }
    }
}

final class ServedMount: Sendable {
    enum Event {
        /// The file system is unmounted, and its process has exited.
        case ended(loss: String?)
        /// No process will serve the mount again.
        case abandoned(reason: String)
    }
    private struct State {
        var process: SupervisedMount?
        /// Nil once the mount is unstaged, and only its process remains.
        var held: HeldMount?
        /// False while the mount is suspended for another plugin.
        var isWanted: Bool
        /// A thread is starting or suspending the process.
        var isBusy = false
        var nextStart = Instant.zero
        var failure: String?
        /// The unexpected exits of the last minute.
        var exits: [Instant] = []
    }
    private static let suspendLimit = Interval.seconds(20)
    private static let restartPause = Interval.seconds(2)
    private static let exitLimit = 5

    let token: String
    let record: MountRecord
    private let program: MountProgram
    private let onTakeover: @Sendable () -> Void
    private let state: Monitor<State>
    private let log = Logger(label: "node")

    init(
        _ held: HeldMount, _ record: MountRecord, process: SupervisedMount?, isWanted: Bool,
        _ program: MountProgram, onTakeover: @escaping @Sendable () -> Void
    ) {
        (token, self.record, self.program) = (held.token, record, program)
        self.onTakeover = onTakeover
        state = Monitor(State(process: process, held: held, isWanted: isWanted))
    }

    var held: HeldMount? { state.withLock { $0.held } }

    /// Why calls on the mount wait; nil while a process serves it.
    var problem: String? {
        state.withLock { state in
            guard state.process == nil else { return nil }
            return state.failure ?? "the volume \(record.volume) waits for its mount process"
        }
    }

    /// Describes a process that is stopped, or has a call that has run for longer than `patience`.
    func stall(after patience: Interval) -> String? {
        guard let held, let progress = MountMemory.progress(in: held.inheritance.log) else {
            return nil
        }
        let time = BootClock.now() - progress
        guard time > patience else { return nil }
        return "the mount has been hanging for \(time.wholeSeconds) s; see `martlet health` and "
            + "the log of the node's plugin"
    }

    /// Runs `body` while no other thread starts or suspends the process.
    private func exclusively(_ body: (State) throws -> Void) rethrows {
        let current = state.wait { exchange(&$0.isBusy, with: true) ? nil : $0 }
        defer { state.update { $0.isBusy = false } }
        try body(current)
    }

    /// Starts a process that takes over the mount, unless there is one.
    func serve() throws {
        resume()
        try exclusively(start)
    }

    /// Lets `tend` start a process.
    func resume() { state.withLock { $0.isWanted = true } }

    private func start(_ current: State) throws {
        guard current.isWanted, current.process == nil, let held = current.held else { return }
        do {
            let process = try program.start(record, takingOver: held)
            state.withLock { ($0.process, $0.failure) = (process, nil) }
            onTakeover()
            log.info("took over the mount of the volume \(record.volume)")
        } catch {
            state.withLock {
                ($0.failure, $0.nextStart) = ("\(error)", BootClock.now() + Self.restartPause)
            }
            throw error
        }
    }

    /// Flushes and ends the process. If this throws, the process still serves.
    func suspend() throws {
        state.withLock { $0.isWanted = false }
        try exclusively { current in
            do {
                try current.process?.suspend(within: Self.suspendLimit)
            } catch {
                throw DriverError(
                    .unavailable, "cannot suspend the volume \(record.volume): \(error)")
            }
            state.withLock { $0.process = nil }
        }
    }

    /// Gives up the descriptors of a mount that is unmounted. Its process ends by itself.
    func release() { state.withLock { $0.held = nil } }

    /// Notices the exit of the process, and starts another one in the background. Never blocks.
    func tend() -> Event? {
        let now = BootClock.now()
        let (event, starts) = state.withLock { state -> (Event?, Bool) in
            guard !state.isBusy else { return (nil, false) }
            if let process = state.process {
                guard let status = process.waitForExit(within: .zero) else { return (nil, false) }
                state.process = nil
                guard state.held?.isConnected == true else {
                    let crash = status == 0 ? nil : "its process has exited with status \(status)"
                    return (.ended(loss: process.loss ?? crash), false)
                }
                log.error("the mount process of \(record.volume) has exited with status \(status)")
                state.exits = state.exits.filter { now - $0 < .seconds(60) } + [now]
            }
            guard state.isWanted || state.held == nil else { return (nil, false) }
            guard state.held?.isConnected == true else {
                return (.abandoned(reason: "it was unmounted while no process served it"), false)
            }
            guard state.exits.count < Self.exitLimit else {
                return (.abandoned(reason: "its process has exited \(Self.exitLimit) times"), false)
            }
            state.isBusy = now >= state.nextStart
            return (nil, state.isBusy)
        }
        if starts { NamedThread.detach("takeover") { [self] in startInBackground() } }
        return event
    }

    private func startInBackground() {
        let current = state.withLock { $0 }
        defer { state.update { $0.isBusy = false } }
        do {
            try start(current)
        } catch {
            if current.failure != "\(error)" { log.error("\(error); trying again") }
        }
    }
}
