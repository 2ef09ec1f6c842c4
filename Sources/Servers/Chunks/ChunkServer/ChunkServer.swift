// One disk of a chunk server: its core, on a loop of `Node` of its own. A process runs one for
// each of its disks; they share nothing.

package import Base
import DiskIO
package import LogStore
package import Logging
package import Node
import Platform
import Transport
import Wire

/// A disk that is served. `start` makes one; `stop` ends it.
package final class ChunkServer: Sendable {
    /// The settings that a chunk server needs in addition to `ServerConfiguration`.
    package struct Options: Sendable {
        /// What it calls itself in `status`.
        package var name: String
        package var rack: String
        /// The disk's name if it is new: random, never used before (S8).
        package var newDisk: DiskID
        /// Bytes of a segment of the log, if the disk is new; nil: as fits the disk.
        package var segmentSize: Int?
        package var scrub: ScrubConfiguration
        package var index: IndexConfiguration
        /// The number of further disks of this process, which listen on the following ports.
        package var laterDisks: UInt8 = 0
        /// What the server knew of the masters' log before it started.
        package var witness = LogWitness()

        package init(
            name: String, rack: String, newDisk: DiskID, segmentSize: Int?,
            scrub: ScrubConfiguration = ScrubConfiguration(),
            index: IndexConfiguration = IndexConfiguration()
        ) {
            self.name = name
            self.rack = rack
            self.newDisk = newDisk
            self.segmentSize = segmentSize
            self.scrub = scrub
            self.index = index
        }
    }

    /// What the route /ready needs to know of a disk.
    package struct Standing: Sendable {
        package fileprivate(set) var contact = DiskContact.recovering
        /// Counts the changes of `contact`.
        package fileprivate(set) var changes: UInt64 = 0
        package fileprivate(set) var recoveredEpochs: [SetID: Epoch] = [:]
    }
    private final class SharedStanding: Sendable {
        let value = Locked(Standing())
        let witness = Locked(LogWitness())
    }

    package let id: ServerID
    private let loop: NodeLoop
    private let shared: SharedStanding

    /// Opens the disk's folder, listens, and serves. `halted` is called once, on another thread,
    /// when the core gives up: it should be stopped, though its last messages may still go out.
    /// `volumesEnabled` is called once, on the loop, when it learns that the cell has volumes.
    /// Blocks until it listens; not for event loops. Throws what keeps it from listening or from
    /// opening the folder.
    package init(
        _ server: ServerConfiguration, _ options: Options, logger: Logger,
        volumesEnabled: @escaping @Sendable () -> Void = {},
        halted: @escaping @Sendable (String) -> Void
    ) throws(NodeError) {
        let shared = SharedStanding()
        (self.shared, id) = (shared, ServerID(rawValue: server.identity.node))
        loop = try NodeLoop.start(server, logger: logger, halted: halted) { address in
            var configuration = ChunkServerConfiguration(
                cell: server.identity.cell, server: ServerID(rawValue: server.identity.node),
                disk: options.newDisk, name: options.name, rack: options.rack,
                address: address, masters: server.masters.map(\.id),
                segmentSize: options.segmentSize, scrub: options.scrub,
                index: options.index)
            configuration.laterDisks = options.laterDisks
            var core = ChunkServerCore(configuration)
            core.witness = options.witness
            var (standing, witness, hasVolumes) = (Standing(), LogWitness(), false)
            return HostedCore(
                step: { events, time in
                    let turn = core.turn(events, time)
                    if core.contact != standing.contact {
                        standing = Standing(
                            contact: core.contact, changes: standing.changes + 1,
                            recoveredEpochs: core.recoveredEpochs)
                        shared.value.withLock { [standing] in $0 = standing }
                    }
                    if core.witness != witness {
                        witness = core.witness
                        shared.witness.withLock { [witness] in $0 = witness }
                    }
                    if core.hasVolumes, !exchange(&hasVolumes, with: true) { volumesEnabled() }
                    return turn
                }, validKeys: { core.clients.permits.validKeys })
        }
    }

    package var standing: Standing { shared.value.withLock { $0 } }
    package var witness: LogWitness { shared.witness.withLock { $0 } }

    /// Where it listens, the real port included.
    package var address: PeerAddress { loop.address }

    /// Ends connections and threads; what was started on the disk is finished. Blocks.
    package func stop() { loop.stop() }
}
