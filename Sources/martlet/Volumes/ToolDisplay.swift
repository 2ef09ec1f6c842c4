// Runs a long volume command: it shows the progress on a terminal, and handles interruption.

import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Synchronization
import VolumeTools

private final class ToolDisplay: Sendable {
    let progress = ToolProgress()
    private let isShowing = Mutex(isatty(2) == 1)

    /// From now on SIGINT or SIGTERM stops the command at a safe point, and a second signal ends
    /// the process. No thread may have been started yet, because threads inherit the signal mask.
    init() {
        var blocked = sigset_t()
        sigemptyset(&blocked)
        sigaddset(&blocked, SIGINT)
        sigaddset(&blocked, SIGTERM)
        pthread_sigmask(SIG_BLOCK, &blocked, nil)
        ThreadGroup(count: 1) { [progress, blocked] in
            var signals = blocked
            var number: Int32 = 0
            sigwait(&signals, &number)
            progress.interrupt()
            sigwait(&signals, &number)
            _exit(ExitStatus.interrupted.rawValue)
        }.detach()
        ThreadGroup(count: 1) { [self] in
            repeat { usleep(500_000) } while draw()
        }.detach()
    }

    private func draw() -> Bool {
        isShowing.withLock { isShowing in
            let state = progress.state
            guard isShowing, !state.phase.isEmpty else { return isShowing }
            Self.replaceLine(
                "\(state.phase): \(state.objects) objects"
                    + (state.bytes > 0 ? ", \(Amounts.human(state.bytes))" : "")
                    + (state.isInterrupted ? " (stopping)" : ""))
            return true
        }
    }

    func finish() {
        isShowing.withLock { isShowing in
            if isShowing { Self.replaceLine("") }
            isShowing = false
        }
    }

    private static func replaceLine(_ text: String) {
        let line = Array(("\r\u{1B}[K" + text).utf8)
        _ = line.withUnsafeBytes { Glibc.write(2, $0.baseAddress, $0.count) }
    }
}

extension CellOptions {
    /// Connects, runs `body` and disconnects. With `forFiles`, a client key is sufficient.
    func withVolumes<Value>(
        _ label: String, forFiles: Bool = false, _ body: (VolumeService) throws -> Value
    ) throws -> Value {
        let admin = try admin(label, forFiles: forFiles)
        defer { admin.close() }
        return try body(VolumeService(admin.fileSystem))
    }

    /// The same for a command that reports progress and can be interrupted.
    func runTool<Value>(
        _ label: String, forFiles: Bool = false,
        _ body: (VolumeService, ToolProgress) throws -> Value
    ) throws -> Value {
        let display = ToolDisplay()
        defer { display.finish() }
        return try withVolumes(label, forFiles: forFiles) { try body($0, display.progress) }
    }
}
