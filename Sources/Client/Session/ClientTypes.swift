// The types of the client's interface: the target cell, open options, errors and cancellation.

package import Base
import Synchronization
package import Transport
package import Wire

/// One master of a cell, and its address.
package struct MasterTarget: Hashable, Listed {
    package typealias Observer = @Sendable ([MasterTarget]) -> Void

    /// Nil accepts any master at the address.
    package var id: MasterID?
    package var address: PeerAddress

    package init(id: MasterID?, address: PeerAddress) {
        self.id = id
        self.address = address
    }

    package static let fields = Fields(Self.init, Field(\.id), Field(\.address))
}

/// A cell to connect to: read from a CELL folder, or from a list of hosts and a key file.
package struct CellTarget: Sendable {
    package var cell: CellID
    package var keys: KeyRing
    package var masters: [MasterTarget]

    package init(cell: CellID, keys: KeyRing, masters: [MasterTarget]) {
        self.cell = cell
        self.keys = keys
        self.masters = masters
    }
}

/// When a read updates the atime.
package enum AccessRule: Hashable, Sendable {
    case never
    /// On the first read after a change, or if the atime is a day old (relatime).
    case relative
    case always

    private static let day = Interval.seconds(86_400)

    package func wants(_ found: Attributes, now: Timestamp) -> Bool {
        switch self {
        case .never: false
        case .always: true
        case .relative:
            found.accessed <= found.modified || found.accessed <= found.changed
                || now - found.accessed >= Self.day
        }
    }
}

/// Why a connection to a cell has failed.
package enum ClientError: Error, Hashable, Sendable {
    /// No master answered in time.
    case unreachable(String)
    /// A master has refused this client.
    case refused(Refused.Reason, String)
    /// The client's key is revoked or has expired.
    case revoked
    /// The masters did not open a session.
    case session(String)
    /// This process lacks a resource, such as a thread.
    case local(String)
}

/// Ends the wait of one call, which then throws `FileError.interrupted`. Another thread can cancel
/// the call, or its caller can have exited.
package final class Cancellation: Sendable {
    private let state = Atomic<Bool>(false)
    private let checkedAt = Atomic<Int64>(0)
    private let hasLeft: (@Sendable () -> Bool)?

    /// The waiting thread calls `hasLeft` every 100 ms.
    package init(_ hasLeft: (@Sendable () -> Bool)? = nil) { self.hasLeft = hasLeft }
    /// The waiting call notices within 100 ms.
    package func cancel() { state.store(true, ordering: .releasing) }
    /// Whether the call was cancelled.
    package var isCancelled: Bool { state.load(ordering: .acquiring) }

    /// Like `isCancelled`, but also calls `hasLeft` if a poll interval has passed.
    func isCancelled(at now: Instant) -> Bool {
        if isCancelled { return true }
        let last = Instant(nanoseconds: checkedAt.load(ordering: .relaxed))
        guard let hasLeft, now - last >= Deadline.poll else { return false }
        checkedAt.store(now.nanoseconds, ordering: .relaxed)
        if hasLeft() { cancel() }
        return isCancelled
    }
}

/// How a file is opened.
package struct OpenOptions: Hashable, Sendable {
    package var read: Bool
    package var write: Bool
    /// Every write goes to the end of the file (O_APPEND).
    package var append: Bool
    /// The file is emptied first (O_TRUNC).
    package var truncate: Bool
    /// The rights that the open requires.
    package var rights: Rights {
        (read ? Rights.read : []).union(write || truncate ? .write : [])
    }

    package init(
        read: Bool = false, write: Bool = false, append: Bool = false, truncate: Bool = false
    ) {
        self.read = read
        self.write = write
        self.append = append
        self.truncate = truncate
    }
}
