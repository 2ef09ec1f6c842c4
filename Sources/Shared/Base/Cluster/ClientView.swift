// The leader's view of a client session, for reports to operators.

/// The counts of a client's journaled metadata changes that the masters have not committed.
package struct Backlog: Hashable, Listed {
    /// The changes that the client has yet to send.
    package var unsent: UInt32
    /// The changes that were lost with an expired session, since the client started.
    package var lost: UInt32

    package init(unsent: UInt32 = 0, lost: UInt32 = 0) {
        self.unsent = unsent
        self.lost = lost
    }
    package static let fields = Fields(Self.init, Field(\.unsent), Field(\.lost))
}

/// A client, and the locks and delegations that it holds.
package struct ClientView: Hashable, Listed {
    /// Distinguishes the labels of mounts from those of commands and other programs.
    package static let mountPrefix = "mount "

    package var session: SessionID
    /// The client's own description. For a mount, it names the host and the mount point.
    package var label: String
    /// The seconds since the client last renewed its session.
    package var silence: UInt32
    /// The number of its locks, including append locks.
    package var locks: UInt32
    /// The number of directories that are delegated to it (K1).
    package var directories: UInt32
    /// It can be a second old.
    package var backlog: Backlog
    /// The mode that a mount has reported (K46). `fields` omits it, because protocol 8 lacks it.
    package var writesBack: Bool?

    package init(
        session: SessionID, label: String, silence: UInt32, locks: UInt32, directories: UInt32,
        backlog: Backlog = Backlog()
    ) {
        self.session = session
        self.label = label
        self.silence = silence
        self.locks = locks
        self.directories = directories
        self.backlog = backlog
    }
    package static let fields = Fields(
        Self.init, Field(\.session), Field(\.label, .text(atMost: Limits.label)), Field(\.silence),
        Field(\.locks), Field(\.directories), Field(\.backlog))
}

extension ClientView: Supplemented {
    package var supplement: Bool? {
        get { writesBack }
        set { writesBack = newValue }
    }
}
