// Prepares a mount process for its successor, so that the takeover loses nothing and need not wait
// for a fence or for the kernel's cache (K30).

package import Base
import Client
import ClientData
import ClientMetadata
import ClientSessions
import Platform

/// A suspension in progress. Unless the process ends, `cancel` must be called.
package final class Suspension {
    private let cache: KernelCache
    private var client: FileSystem { cache.client }
    private let start = BootClock.now()
    private var settled = RecoveryLog.Entry.none

    /// Stops the kernel from caching names. Errors: tooLarge (the recovery log is incomplete),
    /// timedOut.
    package init(of cache: KernelCache, until end: Instant) throws(FileError) {
        let client = cache.client
        guard client.masters.recovery?.isComplete == true else { throw .tooLarge }
        _ = try client.masters.session(Deadline(at: end))
        self.cache = cache
        cache.allowTTLs(false)
    }

    /// Stores the changes so far, and lets the kernel's cache expire. Calls may continue meanwhile.
    /// Errors: noSpace, timedOut.
    package func prepare(until end: Instant) throws(FileError) {
        let deadline = Deadline(at: end)
        try deadline.pause(cache.cachedUntil - BootClock.now())
        try flush(deadline)
    }

    /// Stores the remaining changes. No call other than a wait for a lock may be running, and none
    /// may follow. Errors: noSpace, timedOut.
    package func complete(until end: Instant) throws(FileError) {
        try prepare(until: end)
        for node in client.table.nodes { node.recordSize() }
        guard let session = client.masters.liveSession else { return }
        // Access times are not worth a failed restart.
        try? client.accesses.send(through: client.metadata, session)
        // The successor of an unsettled process continues to refuse destructive calls (K19).
        if client.data.losses.refusesRemoval(begun: start) { return }
        client.masters.recovery?.set(&settled, to: .settled)
    }

    package func cancel() {
        client.masters.recovery?.set(&settled, to: nil)
        cache.allowTTLs(true)
    }

    /// Unlike a sync, this leaves earlier losses for the programs to see.
    private func flush(_ deadline: Deadline) throws(FileError) {
        try client.data.flusher.settleAll(deadline)
        do throws(FileError) {
            try client.metadata.commitJournal(.all, deadline)
        } catch {
            // The journal was lost with its session, and that loss is recorded.
            guard error == .io else { throw error }
        }
    }
}
