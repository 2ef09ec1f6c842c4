// Replies about the whole cell fit into a frame at the largest supported cell size.

import Base
import Testing
import Wire

@Suite struct ReplySizeTests {
    /// Encodes a reply, checks its size and decodes it.
    private func transmitted(_ reply: CellReply) throws -> CellReply {
        var writer = ByteWriter()
        reply.encode(into: &writer)
        #expect(writer.count < Limits.frameHead)
        var reader = ByteReader(writer.bytes)
        return try CellReply(from: &reader)
    }
    private func text(_ length: Int) -> String { String(repeating: "x", count: length) }
    private let servers = (0..<5_000).map { ServerID(rawValue: UInt64($0)) }

    @Test("The status of 4,096 servers arrives whole, in pages")
    func statusPages() throws {
        var samples = Samples(seed: 1)
        var status = samples.listed(CellStatus.self)
        let (disk, address) = (samples.listed(DiskReport.self), samples.address())
        status.servers = servers.prefix(4_096).map {
            ServerStatus(
                id: $0, name: text(300), rack: "", address: address, isUp: true, disks: [disk])
        }
        var received: [ServerStatus] = []
        while case .status(let page, let isLast) = try transmitted(
            .page(of: status, after: received.last?.id))
        {
            received += page.servers
            if isLast { break }
        }
        #expect(received == status.servers)
    }

    @Test("Diagnostics are truncated to one frame when everything fails at once")
    func diagnostics() throws {
        let name = text(ClientKey.nameLength)
        let client = ClientDetail(
            session: .none, label: text(Limits.label), key: name, address: text(300),
            keyFingerprints: [1, 2, 3], unreachable: servers,
            lostPaths: Array(
                repeating: text(ClientReport.pathLength), count: ClientReport.pathCount))
        let copy = StalledCopy(set: SetID(rawValue: 1), target: DiskID(rawValue: 1), seconds: 1)
        let key = ExpiringKey(name: name, seconds: 1, sessions: 1)
        let reply = CellReply.diagnostics(
            CellDiagnostics(
                repair: RepairDiagnostics(
                    brokenLinks: servers.map { BrokenLink(from: $0, to: $0) }, unreachable: servers,
                    stalledCopies: Array(repeating: copy, count: 100_000)),
                rotation: KeyRotation(servers: servers),
                expiringKeys: Array(repeating: key, count: ClientKey.bound),
                clients: Array(repeating: client, count: Limits.sessions)))
        #expect(try transmitted(reply) == reply)
        let page = CellReply.clients(Array(repeating: client, count: Limits.clientPage))
        #expect(try transmitted(page) == page)
    }
}
