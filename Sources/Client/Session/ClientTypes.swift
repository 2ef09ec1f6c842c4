// The types of the client's interface: the target cell, options, errors and cancellation.

package import Base
import Synchronization
package import Transport
package import Wire

/// One master of a cell, and its address.
package struct MasterTarget: Hashable, Listed {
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

    func wants(_ found: Attributes, now: Timestamp) -> Bool {
        switch self {
        case .never: false
        case .always: true
        case .relative:
            found.accessed <= found.modified || found.accessed <= found.changed
                || now - found.accessed >= Self.day
        }
    }
}

/// The settings of a client.
package struct ClientOptions: Sendable {
    package typealias MasterObserver = @Sendable ([MasterTarget]) -> Void

    /// Names the session in the cell's status, at most 300 bytes.
    package var label: String
    /// The size of the block cache, in uncompressed bytes.
    package var cacheBytes: Int
    /// The limit on unacknowledged writes, in uncompressed bytes. Writers wait beyond it.
    package var writeBufferBytes: Int
    /// Replaces the two sizes above with memory that other clients of the cell share.
    package var memory: ClientMemory?
    /// Operations give up with `FileError.timedOut` after this; nil waits for ever (hard mount).
    package var deadline: Interval?
    /// The timeout of file operations. It defaults to `deadline`.
    package var fileDeadline: Interval?
    /// Whether the client requests directory delegations and journals its changes (K1).
    package var usesJournal: Bool
    package var accessRule: AccessRule
    /// Where a mount keeps the state that its successor needs.
    package var recovery: RecoveryLog?
    /// Receives each new list of masters, one call at a time. It must not block.
    package var didLearnMasters: MasterObserver?

    package init(
        label: String, cacheBytes: Int = 64 << 20, writeBufferBytes: Int = 64 << 20,
        deadline: Interval? = nil, usesJournal: Bool = false, accessRule: AccessRule = .never
    ) {
        self.label = label
        self.cacheBytes = cacheBytes
        self.writeBufferBytes = writeBufferBytes
        self.deadline = deadline
        fileDeadline = deadline
        self.usesJournal = usesJournal
        self.accessRule = accessRule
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

extension InodeFlags {
    /// Whether these flags forbid an open with the options.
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
