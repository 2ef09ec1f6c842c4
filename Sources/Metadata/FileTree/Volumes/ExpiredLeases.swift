// The write leases of ended sessions: what they protect, and when they may be freed (V1, V23).

package import Base

extension FileTree {
    package var expiredLeases: [HeldLease] {
        leases.expiredCount > 0 ? leases.all.filter { $0.isExpired } : []
    }

    /// The volumes that may now have the files of a lease: its own, the heirs of a removed one, and
    /// those that are being converted. A new volume then gets an expired lease of its own.
    package func volumesSharingFiles(with volume: VolumeID) -> [VolumeID] {
        var found = [volume]
        for entry in volumes.chain(volume) {
            guard entry.volume.state != .active else { break }
            found.append(entry.volume.parent)
        }
        let walking = conversions.running.filter {
            $0.phase != .refreshing && found.contains($0.parent)
        }
        return found + walking.map { $0.volume }
    }

    /// Whether an expired lease must outlast locks of its session. An open end in another volume
    /// does not count, because the session's lease in that volume protects it.
    package func awaitsLocks(_ lease: HeldLease) -> Bool {
        guard locks.awaitingFence.contains(lease.session) else { return false }
        return hasLocksToFree(of: lease.session)
            || locks.lockedInodes(of: lease.session).contains { inode in
                let other = volume(of: inode)
                return other == lease.volume
                    || other != .none && leases.lease(of: lease.session, in: other) == nil
            }
    }

    package mutating func freeLease(of session: SessionID, in volume: VolumeID) {
        guard let lease = leases.lease(of: session, in: volume), lease.isExpired,
            !awaitsLocks(lease)
        else { return }
        leases.remove(lease, &volumes)
    }

    /// Whether a deleted file must stay in its volume's footprint for now. A late write to it could
    /// otherwise follow the handover of a lock, or a snapshot that covers both volumes.
    func awaitsFence(toMoveFrom old: VolumeID, to new: VolumeID) -> Bool {
        guard old != new, context.rules.has(.footprints) else { return false }
        return expiredLeases.contains { lease in
            guard lease.volume == old else { return false }
            return volumes.chain(old).contains { volumes.covers($0.key, new) }
                || locks.awaitingFence.contains(lease.session) && hasLocksToFree(of: lease.session)
        }
    }
}
