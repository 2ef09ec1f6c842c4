// The claim under which a clone, a restore or a receive runs (V20).
//
// Masters without log format 4 know no claims. The command then runs without one, and each of its
// steps is subject to the quotas.

import Base
import Client
import ClientAdmin
import MartletKit
import Platform
import Wire

struct HeldClaim {
    private static let pollInterval = Interval.milliseconds(250)

    private let fileSystem: FileSystem

    /// Runs `body` under a claim. If its session ends, `body` cannot change anything more.
    static func with<Value>(
        _ claim: VolumeClaim, _ service: VolumeService, _ progress: ToolProgress,
        _ body: (HeldClaim) throws -> Value
    ) throws -> Value {
        let held = HeldClaim(fileSystem: service.fileSystem)
        return try service.fileSystem.inOneSession {
            try held.acquire(claim, progress)
            // If the release fails, the claim ends with the session.
            defer { _ = try? held.submit(nil) }
            return try body(held)
        }
    }

    private func submit(_ claim: VolumeClaim?) throws(FileError) -> Refusal? {
        switch try fileSystem.submit(.claim(claim)) {
        case .done: return nil
        case .refused(let refusal): return refusal
        default: throw .io
        }
    }

    /// Waits for the session of a killed holder to end, but gives up on one that is renewed.
    private func acquire(_ claim: VolumeClaim, _ progress: ToolProgress) throws {
        let end = BootClock.now() + Limits.sessionTerm + Limits.sessionRenewal
        var last: (holder: UInt64, view: ClientView?)?
        while let refusal = try submit(claim) {
            let failure = MartletError(.refusedAsUnsafe, "\(refusal)")
            guard refusal.cause == .claimed, BootClock.now() < end else { throw failure }
            let clients = fileSystem.isOperator ? try fileSystem.admin.clients() : []
            let view = clients.first { $0.session.rawValue == refusal.subject }
            if last?.holder != refusal.subject {
                Warnings.report(
                    "waiting for client \(refusal.subject), which has claimed the target. If it "
                        + "was killed, its claim ends within \(Limits.sessionTerm.wholeSeconds) s")
            } else if let view, let before = last?.view, view.silence < before.silence {
                throw failure
            }
            last = (refusal.subject, view)
            try progress.check()
            BootClock.sleep(Self.pollInterval)
        }
    }

    /// Replaces the claim. Returns false if a quota has no room for it.
    func fits(_ claim: VolumeClaim) throws -> Bool {
        do {
            guard let refusal = try submit(claim) else { return true }
            throw MartletError(.refusedAsUnsafe, "\(refusal)")
        } catch FileError.quota {
            return false
        }
    }

    /// Reserves room for the result of a rewrite, and protects the snapshot that it reads. `bound`
    /// may include removed files that were still open; the slower `exact` then decides.
    func reserve(
        atMost bound: VolumeUsage, in volume: VolumeStatus, reading source: BarrierNumber,
        exact: () throws -> VolumeUsage
    ) throws {
        func isReserved(_ result: VolumeUsage) throws -> Bool {
            try volume.volume.settings.quota.covers(result)
                && fits(.rewrite(volume.volume.id, result: result, source: source))
        }
        if try isReserved(bound) { return }
        let result = try exact()
        if result != bound, try isReserved(result) { return }
        throw MartletError(noRoomFor: result, in: volume.limit(refusingRewriteTo: result))
    }
}

extension VolumeStatus {
    /// Names the limit that has refused a rewrite with this result.
    func limit(refusingRewriteTo result: VolumeUsage) -> String {
        let room = VolumeMetadata(live: metadata.live, limit: metadata.limit).room
        return ownLimit(refusing: result, inodeRoom: room) ?? "the quota of an enclosing volume"
    }
    /// Names the limit that has refused a clone of this size.
    func limit(refusingCloneOf need: VolumeUsage) -> String {
        ownLimit(refusing: used + need, inodeRoom: metadata.room)
            ?? "the quota of \(path.name) or of an enclosing volume"
    }

    private func ownLimit(refusing result: VolumeUsage, inodeRoom: UInt64) -> String? {
        let quota = volume.settings.quota
        if result.bytes > quota.bytes {
            return "the --size quota of \(path.name) (\(quota.bytes) bytes)"
        }
        if result.files > quota.files {
            return "the --files quota of \(path.name) (\(quota.files))"
        }
        return (result - used).files > inodeRoom ? "the --metadata limit of \(path.name)" : nil
    }
}

extension MartletError {
    init(noRoomFor usage: VolumeUsage, in limit: String) {
        self.init(file: .quota, "\(usage.bytes) bytes in \(usage.files) files do not fit \(limit)")
        message += "; raise it with martlet volume set"
    }
}
