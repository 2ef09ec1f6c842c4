// The settings of a client.

package import Base
package import ClientData
package import ClientSessions
import Platform

package struct ClientOptions: Sendable {
    /// Names the session in the cell's status, at most 300 bytes.
    package var label: String
    /// The size of the block cache, in uncompressed bytes.
    package var cacheBytes: Int
    /// The limit on unacknowledged writes, in uncompressed bytes. Writers wait beyond it.
    package var writeBufferBytes: Int
    /// The factor by which that limit grows while the cell stores writes quickly (`WriteWindow`).
    package var writeBufferGrowth = 1
    /// Replaces the sizes above with memory that other clients of the cell share.
    package var memory: ClientMemory?
    /// Operations give up with `FileError.timedOut` after this; nil waits for ever (hard mount).
    package var deadline: Interval?
    /// The timeout of file operations. It defaults to `deadline`.
    package var fileDeadline: Interval?
    /// Whether the client requests directory delegations and journals its changes (K1).
    package var usesJournal: Bool
    package var accessRule: AccessRule
    /// Names the caller that the current thread serves (H1). By default, that is this process.
    package var author: Author.Source?
    /// Whether that caller takes a change of names or attributes for durable once it has returned.
    package var callerNeedsCommit: (@Sendable () -> Bool)?
    /// The process of that caller, if it is known. The link of an unknown one waits for its commit.
    package var callingProcess: (@Sendable () -> UnconfirmedLinks.Process?)?
    /// Where a mount keeps the state that its successor needs.
    package var recovery: RecoveryLog?
    /// Receives each new list of masters, one call at a time. It must not block.
    package var didLearnMasters: MasterTarget.Observer?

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

    var withAuthor: ClientOptions {
        var options = self
        options.author = author ?? { .thisProcess }
        return options
    }
}
