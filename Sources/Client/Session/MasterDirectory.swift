// The masters that a client knows, and the presumed leader. The list starts with the configured
// masters; any master that replies reports the others (M17).
//
// Invariant: the configured masters stay in the list, after the reported ones. A stale report or an
// unreachable address therefore never leaves the client without masters.

package import Base
import Platform
package import Transport
package import Wire

/// The masters that a client tries.
struct MasterDirectory {
    private let configured: [MasterTarget]
    private var targets: [MasterTarget] { didSet { didLearn?(targets) } }
    private let didLearn: MasterTarget.Observer?
    private var membership = Membership.none
    private var index = 0

    init(_ configured: [MasterTarget], didLearn: MasterTarget.Observer? = nil) {
        (self.configured, self.didLearn) = (configured, didLearn)
        targets = configured
    }

    /// The presumed leader.
    var candidate: MasterTarget { targets[index] }

    func target(_ id: MasterID) -> MasterTarget? { targets.first { $0.id == id } }

    /// Switches to the master `id`, or to the next one.
    mutating func turn(to id: MasterID?) {
        let known = id.flatMap { id in targets.firstIndex { $0.id == id } }
        index = known ?? (index + 1) % targets.count
    }

    /// Applies the membership that a master has reported.
    mutating func learn(_ reported: Membership) {
        guard reported.number >= membership.number, reported != membership else { return }
        membership = reported
        let current = candidate
        let voters = reported.voters.map { voter in
            // The configured address is known to work from this host.
            configured.first { $0.id == voter.id && $0.address.network == voter.address.network }
                ?? MasterTarget(id: voter.id, address: voter.address)
        }
        targets = voters + configured.filter { !voters.contains($0) }
        index = targets.firstIndex(of: current) ?? 0
    }
}

extension Dialer {
    /// Creates a dialer with a random client identity.
    package convenience init(clientOf cell: CellID, _ keys: KeyRing) {
        self.init(credentials: Self.client(of: cell, keys), loops: EventLoops.forData)
    }
    /// The same, but a failure to start a thread is an error.
    package static func start(clientOf cell: CellID, _ keys: KeyRing) throws(ClientError) -> Dialer
    {
        do throws(ThreadError) {
            return try Dialer(starting: client(of: cell, keys), loops: EventLoops.forData)
        } catch {
            throw .local(error.description)
        }
    }
    private static func client(of cell: CellID, _ keys: KeyRing) -> Credentials {
        let identity = PeerIdentity(cell: cell, role: .client, node: .random(in: 1 ... .max))
        return Credentials(identity: identity, keys: keys)
    }
}

extension MasterTarget {
    /// Whether a peer is this master.
    func isMeant(by identity: PeerIdentity) -> Bool {
        identity.role == .master && (id.map { UInt64($0.rawValue) == identity.node } ?? true)
    }

    /// Queries the membership from this master, whether or not it leads.
    package func ask(_ cell: CellID, _ keys: KeyRing) throws(ClientError) -> MastersView {
        let dialer = try Dialer.start(clientOf: cell, keys)
        defer { dialer.shutDown() }
        let target = self
        let reply: MetadataReply?
        do throws(TransportError) {
            let connection = try dialer.connect(
                to: address, expects: { target.isMeant(by: $0) })
            defer { connection.close() }
            let request = MetadataRequest(session: .none, query: .admin(.cell(.master)))
            let frame = try connection.call(request.frame(), timeout: Limits.requestTimeout)
            reply = try? MetadataReply(frame)
        } catch {
            if case .refused(let reason, let text) = error { throw .refused(reason, text) }
            throw .unreachable("\(error)")
        }
        switch reply {
        case .cell(.master(let view)): return view
        default: throw .unreachable("\(address.network) does not answer as a master")
        }
    }
}
