// A closed client releases its memory and its threads.

import Base
import Client
import ClientSessions
import Platform
import Testing
import Transport
import Wire

/// Every layer of a client retains its connector, so the connector outlives any leaked part.
private final class ObservedConnector: ServerConnector {
    private let dialer: any ServerConnector
    var isRestricted: Bool { false }
    var keyFingerprints: [UInt64] { [] }

    init(_ target: CellTarget) { dialer = Dialer(clientOf: target.cell, target.keys) }

    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        isCancelled: () -> Bool
    ) throws(TransportError) -> any ServerConnection {
        try dialer.open(address, expects: expects, isCancelled: isCancelled)
    }
    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void
    ) { dialer.open(address, expects: expects, result: result) }
    func shutDown() { dialer.shutDown() }
}

private struct Remains {
    weak var client: FileSystem?
    weak var connector: ObservedConnector?
}

@inline(never) private func withClient(
    of cell: FakeCell, usesJournal: Bool, _ body: (FileSystem) throws -> Void
) throws -> Remains {
    let connector = ObservedConnector(cell.target)
    let options = ClientOptions(label: "test", deadline: .seconds(20), usesJournal: usesJournal)
    let client = FileSystem(masters: cell.target.masters, options: options, connector: connector)
    try client.connect()
    defer { client.close() }
    try body(client)
    return Remains(client: client, connector: connector)
}

@Suite struct LifetimeTests {
    /// Each background thread retains the client, so a freed client has no threads.
    private func expectFreed(_ remains: Remains) {
        #expect(remains.client == nil)
        // The thread of the event loop may still be releasing its last callbacks.
        #expect(eventually { remains.connector == nil })
    }

    @Test("A client that was used is freed when it is closed", arguments: [false, true])
    func usedClientIsFreed(usesJournal: Bool) throws {
        let remains = try withClient(of: FakeCell(), usesJournal: usesJournal) { client in
            let file = try client.make("file")
            try client.write(file, [1, 2, 3], at: 0)
            try client.flush(file)
            #expect(try client.read(file, at: 0, count: 3) == [1, 2, 3])
            // The file stays open and dirty.
            try client.write(file, [4], at: 3)
        }
        expectFreed(remains)
    }

    @Test("1,000 connects and closes leave no client behind")
    func repeatedConnects() throws {
        let cell = try FakeCell()
        let all = try (0..<1_000).map { _ in try withClient(of: cell, usesJournal: false) { _ in } }
        expectFreed(all[all.count - 1])
        #expect(all.allSatisfy { $0.client == nil && $0.connector == nil })
    }
}
