// What a user of the client module says and gets: the cell to connect to, options, errors, and
// the token that cancels a waiting call.

package import Base
import Synchronization
package import Transport
package import Wire

/// One master of a cell and how to reach it.
package struct MasterTarget: Hashable, Sendable {
    /// Nil: whoever answers there.
    package var id: MasterID?
    package var address: PeerAddress

    /// Both fields at once.
    package init(id: MasterID?, address: PeerAddress) {
        self.id = id
        self.address = address
    }
}

/// A cell to connect to: read from a CELL folder, or from a list of hosts and a key file.
package struct CellTarget: Sendable {
    package var cell: CellID
    package var keys: KeyRing
    package var masters: [MasterTarget]

    /// All fields at once.
    package init(cell: CellID, keys: KeyRing, masters: [MasterTarget]) {
        self.cell = cell
        self.keys = keys
        self.masters = masters
    }
}

/// How a client behaves.
package struct ClientOptions: Sendable {
    /// Names the session in the cell's status, at most 300 bytes.
    package var label: String
    /// Content bytes of blocks kept for reading.
    package var cacheBytes: Int
    /// Content bytes that were written but are not acknowledged; then writers wait.
    package var writeBufferBytes: Int
    /// Operations give up with `FileError.timedOut` after this; nil waits for ever (hard mount).
    package var deadline: Interval?
    /// What nobody else uses is changed here, and told afterwards, if the cell allows it (K1).
    package var usesJournal: Bool
    package var accessRule: AccessRule

    /// Sizes in bytes; 64 MiB each unless told otherwise.
    package init(
        label: String, cacheBytes: Int = 64 << 20, writeBufferBytes: Int = 64 << 20,
        deadline: Interval? = nil, usesJournal: Bool = false, accessRule: AccessRule = .never
    ) {
        self.label = label
        self.cacheBytes = cacheBytes
        self.writeBufferBytes = writeBufferBytes
        self.deadline = deadline
        self.usesJournal = usesJournal
        self.accessRule = accessRule
    }
}

/// Why a cell could not be connected to.
package enum ClientError: Error, Hashable, Sendable {
    /// No master answered in time.
    case unreachable(String)
    /// A master answered and does not want this client.
    case refused(Refused.Reason, String)
    /// The client's own key opens nothing any more.
    case revoked
    /// The masters did not open a session.
    case session(String)
}

/// Ends the wait of one call, which then throws `FileError.interrupted`: when another thread says
/// so, or when its caller has left.
package final class Cancellation: Sendable {
    private let state = Atomic<Bool>(false)
    private let checkedAt = Atomic<Int64>(0)
    private let hasLeft: (@Sendable () -> Bool)?

    /// Not cancelled yet. `hasLeft` is asked by the waiting thread, every 100 ms.
    package init(_ hasLeft: (@Sendable () -> Bool)? = nil) { self.hasLeft = hasLeft }
    /// The waiting call notices within 100 ms.
    package func cancel() { state.store(true, ordering: .releasing) }
    /// Whether the call was cancelled.
    package var isCancelled: Bool { state.load(ordering: .acquiring) }

    /// The same, after a look at the caller if the last one is a while ago.
    func isCancelled(at now: Instant) -> Bool {
        if isCancelled { return true }
        let last = Instant(nanoseconds: checkedAt.load(ordering: .relaxed))
        guard let hasLeft, now - last >= Deadline.poll else { return false }
        checkedAt.store(now.nanoseconds, ordering: .relaxed)
        if hasLeft() { cancel() }
        return isCancelled
    }
}

extension InodeFlags {
    /// Whether a file with such flags can't be opened like this.
    func forbids(_ options: OpenOptions) -> Bool {
        let isWritten = options.write || options.truncate
        if contains(.immutable) { return isWritten }
        return contains(.appendOnly) && (isWritten && !options.append || options.truncate)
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
    /// What it takes.
    package var rights: Rights {
        (read ? Rights.read : []).union(write || truncate ? .write : [])
    }

    /// All fields at once.
    package init(
        read: Bool = false, write: Bool = false, append: Bool = false, truncate: Bool = false
    ) {
        self.read = read
        self.write = write
        self.append = append
        self.truncate = truncate
    }
}
