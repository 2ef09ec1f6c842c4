// The startup configuration of a server.

package import Base
package import DiskIO
package import Transport
package import Wire

/// The configuration of one event loop: a master, or one disk of a chunk server.
package struct ServerConfiguration: Sendable {
    /// The disk's folder.
    package var folder: String
    /// The bytes that the server may use in the folder; nil: the free space.
    package var capacity: UInt64?
    /// The cell, role and node number.
    package var identity: PeerIdentity
    package var keys: KeyRing
    /// The file from which the keys come.
    package var keyPath: String?
    /// The `host:port` to listen on. Port 0 selects any port, and an empty string disables TCP.
    package var network: String
    /// The advertised `host:port`; empty: the listening address.
    package var told: String
    /// The Unix socket to listen on; empty for none.
    package var socket: String
    /// All masters of the cell, including this server if it is one.
    package var masters: [MasterMember]
    /// Serves HTTP routes other than /metrics; nil: there are none.
    package var pages: WebPages?
    /// The physical machine, for replica placement; nil: the kernel's boot id identifies it.
    package var host: String?
    /// Why the process does not use some of its disks.
    package var unusedDisks: @Sendable () -> [String] = { [] }
    package var socketThreads = SocketThreadPolicy.none
    /// Offsets the wall clock, for tests.
    package var wallError: (@Sendable () -> Interval)?

    /// The address that other processes are given for this server.
    func advertisedAddress(of listener: Listener) -> PeerAddress {
        var address = listener.address
        if let host { address.machine = "host:\(host)" }
        let bound = listener.publicAddresses.compactMap { NetworkName($0) }
        if !told.isEmpty {
            address.network = told
        } else if bound.count > 1, var name = NetworkName(network) {
            // Hosts that reach the masters by name can try each address of this name. Hosts that
            // reach them by IP address are only known to have that address family.
            name.port = bound[0].port
            let master = masters.compactMap { NetworkName($0.address.network) }.first(
                where: \.isLiteral)
            let match = bound.first { $0.host.contains(":") == master?.host.contains(":") }
            address.network = "\(master == nil ? name : match ?? bound[0])"
        }
        return address
    }

    /// The `host:port` names by which others know this server.
    var names: [String] {
        let own = masters.filter { identity.role == .master && $0.id.rawValue == identity.node }
        return [told] + own.map(\.address.network)
    }

    package init(
        folder: String, capacity: UInt64? = nil, identity: PeerIdentity, keys: KeyRing,
        network: String, told: String = "", socket: String, masters: [MasterMember],
        pages: WebPages? = nil
    ) {
        self.pages = pages
        self.folder = folder
        self.capacity = capacity
        self.identity = identity
        self.keys = keys
        self.network = network
        self.told = told
        self.socket = socket
        self.masters = masters
    }
}

/// Why a server did not start.
package enum NodeError: Error, Hashable, Sendable, CustomStringConvertible {
    case storage(StorageError)
    case transport(TransportError)

    /// The message for the operator.
    package var description: String {
        switch self {
        case .storage(let error): error.description
        case .transport(let error): error.description
        }
    }
}
