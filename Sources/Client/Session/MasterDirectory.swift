// Which masters a client knows, and which of them it believes to lead. It begins with those it was
// told of; any master that answers tells of the others (M17).
//
// Invariant: those it was told of stay, behind the ones that it learned of: the word of a master
// that fell behind, or an address that can't be reached from here, never leaves it without any.

package import Base
package import Transport
package import Wire

/// The masters that a client tries.
struct MasterDirectory {
    private let configured: [MasterTarget]
    private var targets: [MasterTarget]
    private var membership = Membership.none
    private var index = 0

    init(_ configured: [MasterTarget]) {
        self.configured = configured
        targets = configured
    }

    /// The one believed to lead.
    var candidate: MasterTarget { targets[index] }

    /// Another one is tried: this one, or the next.
    mutating func turn(to id: MasterID?) {
        let known = id.flatMap { id in targets.firstIndex { $0.id == id } }
        index = known ?? (index + 1) % targets.count
    }

    /// A master says who they are.
    mutating func learn(_ reported: Membership) {
        guard reported.number >= membership.number, reported != membership else { return }
        membership = reported
        let current = candidate
        let voters = reported.voters.map { voter in
            // The way that it was told of is known to work from here.
            configured.first { $0.id == voter.id && $0.address.network == voter.address.network }
                ?? MasterTarget(id: voter.id, address: voter.address)
        }
        targets = voters + configured.filter { !voters.contains($0) }
        index = targets.firstIndex(of: current) ?? 0
    }
}

extension Dialer {
    /// A client of a cell, under a name of its own.
    package convenience init(clientOf cell: CellID, _ keys: KeyRing) {
        self.init(
            identity: PeerIdentity(cell: cell, role: .client, node: .random(in: 1 ... .max)),
            keys: keys)
    }
}

extension MasterTarget {
    /// Whether this is who answered.
    func isMeant(by identity: PeerIdentity) -> Bool {
        identity.role == .master && (id.map { UInt64($0.rawValue) == identity.node } ?? true)
    }

    /// Asks this very master what it knows, whether it leads or not.
    package func ask(_ cell: CellID, _ keys: KeyRing) throws(ClientError) -> MastersView {
        let dialer = Dialer(clientOf: cell, keys)
        defer { dialer.shutDown() }
        let target = self
        let reply: MetadataReply?
        do throws(TransportError) {
            let connection = try dialer.connect(
                to: address, expects: { target.isMeant(by: $0) })
            defer { connection.close() }
            let request = MetadataRequest(session: .none, query: .masters)
            let frame = try connection.call(request.frame(), timeout: Limits.requestTimeout)
            reply = try? MetadataReply(frame)
        } catch {
            if case .refused(let reason, let text) = error { throw .refused(reason, text) }
            throw .unreachable("\(error)")
        }
        guard case .masters(let view)? = reply else {
            throw .unreachable("\(address.network) does not answer as a master")
        }
        return view
    }
}
