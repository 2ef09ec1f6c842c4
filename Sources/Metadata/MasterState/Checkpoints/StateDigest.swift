// The digest of the whole state, which is equal on all masters that applied the same log (M15).
// It covers the tables in key order. It omits derived data such as name hashes.

package import Base
import FileTree

extension MasterState {
    /// Reads the whole state. The order and the boundaries of the pieces are part of the format.
    package func digest() -> Digest {
        let files = TreeEncoder(tree)
        var sum = DigestSum()
        sum.add {
            encodePosition(into: &$0)
            $0.write(files.firstFreeSlot)
        }
        files.addFiles(to: &sum)
        for session in sessions.records {
            sum.add(session.encode)
            for reply in session.replies { sum.add(reply.encode) }
        }
        files.addLocks(to: &sum)
        if settings.facts != CellFacts() { sum.add(settings.facts.encode) }
        for event in events.all { sum.add(event.encode) }
        for key in keys.keys { sum.add(key.encode) }
        for restrictedSession in keys.restricted { sum.add(restrictedSession.encode) }
        if policy.isSeeded { sum.add(policy.encode) }
        for key in keys.expiredKeys { sum.add(key.encode) }
        for server in cluster.servers { sum.add(server.encode) }
        for disk in cluster.disks { sum.add(disk.encode) }
        for set in cluster.setTable.packed { sum.add(cluster.setTable.unpack(set).encode) }
        sum.add {
            cluster.encodeServerLists(into: &$0)
            rebalancer.encode(into: &$0)
            scrubs.encode(into: &$0)
            $0.write(scrubs.lastRun)
            sessions.encodeFences(into: &$0)
        }
        files.addPendingOrders(to: &sum)
        if let load = restore.load { sum.add(load.encode) }
        for set in restore.loadedSets { sum.add(set.encode) }
        if let threshold = rebalancer.threshold { sum.add { $0.write(threshold) } }
        files.addVolumes(to: &sum)
        if archive.isEnabled { sum.add(archive.encode) }
        for chunk in archive.furtherChunks { sum.add(chunk.encode) }
        for pin in archive.pins { sum.add(pin.encode) }
        for set in restore.discarded { sum.add { $0.write(set.key) } }
        for predecessor in predecessors.records { sum.add(predecessor.encode) }
        if tree.calendar != CellCalendar() { sum.add(tree.calendar.encode) }
        for disk in restore.absent { sum.add { $0.write(disk.key) } }
        if !elections.isEmpty { sum.add(elections.encode) }
        for disk in cluster.disks where disk.hasMediumItem { sum.add(disk.encodeMedium) }
        for inquiry in doubts.inquiries { sum.add(inquiry.encode) }
        for entry in doubts.failed { sum.add(entry.judged.encode) }
        for entry in doubts.cleared { sum.add(entry.judged.encode) }
        for entry in keys.history.entries { sum.add(entry.encode) }
        if let key = settings.copiedKey { sum.add { $0.write(key) } }
        if !notifications.isEmpty { sum.add(notifications.encode) }
        for disk in cluster.labels { sum.add(disk.encode) }
        return sum.finish()
    }
}
