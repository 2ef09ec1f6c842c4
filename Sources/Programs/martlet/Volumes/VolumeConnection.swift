// Connects a volume command to its cell, with progress and interruption if it runs for long.

import Base
import Client
import MartletAdmin
import MartletKit
import Platform
import VolumeTools

extension CellOptions {
    /// Connects, runs `body` and disconnects. A command on files checks its caller's permissions.
    func withVolumes<Value>(
        _ label: String, needs key: RequiredKey = .volumes, _ body: (VolumeService) throws -> Value
    ) throws -> Value {
        let admin = try admin(label, needs: key)
        defer { admin.close() }
        let caller = Credentials.command(with: admin.fileSystem.ownKey)
        return try body(
            VolumeService(admin.fileSystem, as: key == .files ? caller : .administrator))
    }

    /// The same for a command that reports progress and can be interrupted.
    func runTool<Value>(
        _ label: String, needs key: RequiredKey = .admin,
        _ body: (VolumeService, ToolProgress) throws -> Value
    ) throws -> Value {
        try withProgress { progress in
            try withVolumes(label, needs: key) { try body($0, progress) }
        }
    }
}

/// Runs `body` with a progress line. A signal interrupts it at its next safe point.
func withProgress<Value>(_ body: (ToolProgress) throws -> Value) throws -> Value {
    Memory.limitArenas()
    let (progress, line) = (ToolProgress(), ProgressLine())
    onInterruption { progress.interrupt() }
    line.show(from: ()) { _ in
        let state = progress.state
        guard !state.phase.isEmpty else { return "" }
        return "\(state.phase): \(state.objects) objects"
            + (state.bytes > 0 ? ", \(Amounts.human(state.bytes))" : "")
            + (state.isInterrupted ? " (stopping)" : "")
    }
    defer { line.finish() }
    return try body(progress)
}
