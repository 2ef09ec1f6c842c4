// What disks take of their file systems when nothing was written for a minute: at most half as much
// again as what lives there, and eight segments.

import Base
import ChunkServer
import LogStore

extension ReplicasScenario {
    /// See the head of this file.
    func checkSpace() {
        guard world.failure == nil else { return }
        // A scrub logs its progress. Without an operator to pause it, tiny segments come and go.
        if world.clients > clients.count {
            (operators.first ?? callOperator()).order(.scrub(nil, isPaused: true))
        }
        world.run(until: world.now + .seconds(60))
        for node in living {
            world.expect("space", within: .seconds(30)) {
                guard let store = (node.core as? ChunkServerCore)?.store, store.isReady,
                    let segment = store.superblock?.segmentSize,
                    store.taken > store.living / 2 * 3 + UInt64(8 * segment)
                else { return [] }
                let count = Int(store.taken) / segment
                return ["\(node.name): \(count) segments of \(segment) bytes for \(store.living)"]
            }
        }
        reached.insert("space-given-back")
    }
}
