// A session as the masters know it, for operators.

/// Changes of names and attributes that a client made by itself and the masters do not have.
package struct Backlog: Hashable, Listed {
    /// It tells them soon.
    package var unsent: UInt32
    /// They ended with a session, of all since the client began.
    package var lost: UInt32

    /// Nothing, if nothing is said.
    package init(unsent: UInt32 = 0, lost: UInt32 = 0) {
        self.unsent = unsent
        self.lost = lost
    }
    package static let fields = Fields(Self.init, Field(\.unsent), Field(\.lost))
}

/// A client, and what it keeps from others.
package struct ClientView: Hashable, Listed {
    /// Distinguishes the labels of mounts from those of commands and other programs.
    package static let mountPrefix = "mount "

    package var session: SessionID
    /// What it says of itself: the host and the mount point of a mount.
    package var label: String
    /// Seconds since it last renewed its session.
    package var silence: UInt32
    /// Locks, and rights to append.
    package var locks: UInt32
    /// Directories that it has for itself (K1).
    package var directories: UInt32
    /// Of a second ago.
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
