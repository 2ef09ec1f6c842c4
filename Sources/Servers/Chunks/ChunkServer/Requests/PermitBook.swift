// Verification of the permits that the leader issues to clients (S13).

import Base
import Node
import Wire

/// The secrets, client keys and void permits that the leaders have announced.
struct PermitBook: Sendable {
    /// The secrets of this many leaders are kept, so that permits survive a failover.
    private static let kept = 4
    /// The secrets, oldest first.
    private var secrets: [PermitSecret] = []
    private var heard = Instant.zero
    private var keys: Set<UInt64> = []
    private var keyVersion: UInt64 = 0
    /// Whether the leader has another list of keys. Any key may have been revoked, so the server
    /// must not serve client keys until it has the changes.
    private(set) var lacksKeyChanges = false
    var voided = VoidPermits()

    /// Returns a request for the leader if the update does not apply to this server's list.
    mutating func learn(_ update: KeyListUpdate, now: Instant) -> KeyListRequest? {
        guard adopt(update.secret, now: now) else { return nil }
        if update.base == 0 { (keys, keyVersion) = ([], 0) }
        if update.base == keyVersion {
            for key in update.removed { keys.remove(key) }
            for key in update.added { keys.insert(key) }
            keyVersion = update.version
        } else if update.version == 0 {
            (keys, keyVersion) = ([], 0)
        }
        lacksKeyChanges = keyVersion != update.version
        return lacksKeyChanges ? KeyListRequest(version: keyVersion) : nil
    }

    /// Returns false if the sender must be ignored.
    private mutating func adopt(_ secret: PermitSecret, now: Instant) -> Bool {
        // A lower number comes from a deposed leader, or from masters restored from a dump.
        let isOlder = secret.number < secrets.last?.number ?? 0
        if isOlder, now - heard < Limits.serverSilence { return false }
        if isOlder { voided.rewind(to: secret.time) }
        secrets.removeAll { $0.number >= secret.number }
        secrets = secrets.suffix(Self.kept - 1) + [secret]
        heard = now
        return true
    }
    /// Whether no leader has sent a secret since this process started.
    var isEmpty: Bool { secrets.isEmpty }
    /// The client keys that the leader listed last.
    var validKeys: ValidKeys { ValidKeys(ids: keys) }

    /// Whether a permit that held when its request arrived has expired or become void since (V10).
    /// The answer does not depend on the connection, which may have closed.
    func hasLapsed(for chunk: ChunkID, _ context: ChunkContext, now: Instant) -> Bool {
        guard let permit = context.permit(for: chunk) else { return false }
        return isExpired(permit, now: now) || voided.contains(permit, of: context.session)
    }

    private func isExpired(_ permit: Permit, now: Instant) -> Bool {
        guard let last = secrets.last else { return true }
        return last.time + (now - heard) >= permit.until
    }

    func holds(_ permit: Permit, for holder: Permit.Holder, now: Instant) -> Bool {
        guard keys.contains(holder.key), !isExpired(permit, now: now),
            let secret = secrets.last(where: { $0.number == permit.secret })
        else { return false }
        return permit.isProven(for: holder, by: secret)
    }
}
