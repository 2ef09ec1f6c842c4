// The mounts that this plugin serves. The kernel's mount table decides where they are: an entry
// there is alive only if its device is here.

import Base
import Logging
import MartletKit
import Mount
import Platform

final class MountTable: Sendable {
    private struct State {
        var mounts: [String: ServedMount] = [:]
        var (takeovers, losses, aborts) = (0, 0, 0)
    }

    let program: MountProgram
    private let state = Monitor(State())
    private let log = Logger(label: "node")

    init(_ program: MountProgram) { self.program = program }

    private var all: [ServedMount] { state.withLock { Array($0.mounts.values) } }

    subscript(token: String) -> ServedMount? { state.withLock { $0.mounts[token] } }
    func contains(_ token: String) -> Bool { self[token]?.held != nil }

    /// The descriptors of all staged mounts, by their tokens.
    var held: [String: HeldMount] {
        Dictionary(uniqueKeysWithValues: all.compactMap(\.held).map { ($0.token, $0) })
    }
    /// One text for each mount that no process serves.
    var problems: [String] { all.compactMap(\.problem) }

    var samples: [Sample] {
        [Sample(.mounts, held.count), Sample(.unserved, problems.count)]
            + state.withLock {
                [
                    Sample(.takeovers, $0.takeovers), Sample(.losses, $0.losses),
                    Sample(.aborts, $0.aborts),
                ]
            }
    }

    /// Nil if the entry is a dead mount.
    func mount(behind entry: MountEntry) -> ServedMount? {
        all.first { $0.record.device == entry.device && $0.held?.isConnected == true }
    }

    // MARK: Changes

    /// Mounts a volume on its free staging path.
    func mount(_ request: MountRecord) throws -> ServedMount {
        let process = try program.start(request, takingOver: nil)
        var record = request
        record.device = try MountPoint(record.staging).martletEntry()?.device ?? ""
        guard !record.device.isEmpty else {
            throw DriverError(.unavailable, "the new mount at \(record.staging) has disappeared")
        }
        let held = HeldMount(
            token: String(UInt64.random(in: 0...UInt64.max), radix: 16), record: record.words,
            descriptors: [process.descriptors.fuse, process.descriptors.log])
        return add(held, record, process, isWanted: true)
    }

    /// Adds a mount of another plugin, unless it is known or no longer mounted. With `isWanted`,
    /// `tend` starts its process.
    func adopt(_ held: HeldMount, isWanted: Bool) throws {
        let record = try MountRecord(words: held.record)
        guard self[held.token] == nil, held.isConnected,
            MountEntry.all().contains(where: { $0.device == record.device })
        else { return }
        _ = add(held, record, nil, isWanted: isWanted)
    }

    private func add(
        _ held: HeldMount, _ record: MountRecord, _ process: SupervisedMount?, isWanted: Bool
    ) -> ServedMount {
        let mount = ServedMount(held, record, process: process, isWanted: isWanted, program) {
            [weak self] in self?.state.withLock { $0.takeovers += 1 }
        }
        state.withLock { $0.mounts[held.token] = mount }
        return mount
    }

    /// Forgets the staged mounts, which must be suspended.
    func removeAll() {
        for token in held.keys { state.update { $0.mounts[token] = nil } }
    }

    func resumeAll() { for mount in all { mount.resume() } }

    /// Returns whether all staged mounts are suspended.
    func suspendAll() -> Bool {
        let staged = all.filter { $0.held != nil }
        return inParallel(staged, threads: staged.count) { [log] mount in
            do {
                try mount.suspend()
                return true
            } catch {
                log.warning("\(error)")
                return false
            }
        }.allSatisfy(\.self)
    }

    /// Waits until the processes of unstaged mounts have exited: of one mount, or else of all.
    func awaitExit(of mount: ServedMount? = nil, within limit: Interval) -> Bool {
        let leaving = mount.map { [$0] } ?? all.filter { $0.held == nil }
        return state.wait(atMost: limit) { state in
            leaving.contains { state.mounts[$0.token] != nil } ? nil : ()
        } != nil
    }

    /// Restarts processes, and forgets the mounts that have ended. Call it periodically.
    func tend() {
        for mount in all {
            guard let event = mount.tend() else { continue }
            let volume = mount.record.volume
            switch event {
            case .ended(loss: nil): log.info("the mount of the volume \(volume) has ended")
            case .ended(let loss?):
                log.error("the mount of the volume \(volume) has ended with lost changes: \(loss)")
                state.withLock { $0.losses += 1 }
            case .abandoned(let reason):
                log.error("gave up the volume \(volume), with any unsynced changes: \(reason)")
                state.withLock { $0.aborts += 1 }
            }
            mount.release()
            state.update { $0.mounts[mount.token] = nil }
        }
    }
}
