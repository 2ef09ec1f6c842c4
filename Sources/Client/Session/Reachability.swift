// The chunk servers to which this client cannot connect.
//
// A request timeout does not prove that, because a primary may hold a write while it waits for a
// backup. A failed request therefore only makes the server a suspect, and a new connection decides.

package import Base
import Platform
import Wire

package final class Reachability: Sendable {
    private struct Suspect {
        var location: DiskLocation
        var failedAt: Instant
        var isProbing = false
        var isUnreachable = false
    }
    /// A server may have been removed or moved, so it is not probed for ever.
    private static let memory = Interval.seconds(600)
    /// A server that has come back answers a probe within this time.
    private static let probeWait = Interval.milliseconds(100)

    private let connector: any ServerConnector
    private let suspects = Monitor<[ServerID: Suspect]>([:])

    package init(connector: any ServerConnector) { self.connector = connector }

    func suspect(_ location: DiskLocation) {
        let now = BootClock.now()
        suspects.withLock { suspects in
            if suspects[location.server] == nil, suspects.count < ClientReport.listLength {
                suspects[location.server] = Suspect(location: location, failedAt: now)
            }
            suspects[location.server]?.location = location
            suspects[location.server]?.failedAt = now
        }
    }

    package var unreachable: Set<ServerID> {
        suspects.withLock {
            $0.isEmpty ? [] : Set($0.lazy.filter(\.value.isUnreachable).map(\.key))
        }
    }

    package func isUnreachable(_ server: ServerID) -> Bool {
        suspects.withLock { $0[server]?.isUnreachable ?? false }
    }

    /// Tries to connect to each suspect, and waits briefly for the results.
    package func probe() {
        let now = BootClock.now()
        let due = suspects.withLock { suspects in
            suspects = suspects.filter { now - $0.value.failedAt < Self.memory }
            let due = suspects.values.filter { !$0.isProbing }.map(\.location)
            for location in due { suspects[location.server]?.isProbing = true }
            return due.sorted { $0.server < $1.server }
        }
        for location in due {
            let server = location.server
            connector.open(chunkServer: server, at: location.address) { [suspects] result in
                result.testPath { works in
                    suspects.update { suspects in
                        if works { suspects[server] = nil }
                        suspects[server]?.isProbing = false
                        suspects[server]?.isUnreachable = true
                    }
                }
            }
        }
        suspects.wait(atMost: Self.probeWait) { $0.values.contains(where: \.isProbing) ? nil : () }
    }
}
