// Identifies the process behind a request, for deleted files (V14), the history of changes (H1),
// NFS servers (K62) and lost links (K65).

package import Base
import ClientSessions
import Glibc
import Platform
import Synchronization

package struct CallingProcess: Hashable, Sendable {
    let id: UInt32
    let user: UInt32
    let program: [UInt8]
    let author: Author

    private struct Known {
        let process: CallingProcess
        /// When the thread was first seen, and when its program was read.
        let first: Instant
        let read: Instant

        /// A new process is likely to execute another program soon.
        func isCurrent(at now: Instant) -> Bool { now - read < min((read - first) / 2, threadTerm) }
    }
    /// The time for which a thread ID is assumed to belong to the same process.
    private static let threadTerm = Interval.seconds(1)
    private static let threads = Locked(RecentTable<pid_t, Known>(generation: 1_024))
    private static let host = Array(hostName().utf8)
    private static let unknown = Author(.init(user: nil, program: [], host: host))
    private static let ganesha = Array("ganesha.nfsd".utf8)
    private static let metGanesha = Atomic(false)
    private static let kernelServer = Array("nfsd".utf8)

    /// The author of the request that the calling thread is serving.
    package static let currentAuthor: Author.Source = { current?.author ?? unknown }
    /// Whether that request is from an NFS server, which confirms changes without a sync (K62).
    package static let isServingNFS: @Sendable () -> Bool = {
        current.map { $0.isGanesha || $0.program == kernelServer } ?? false
    }

    /// Identifies the command that has made that request; nil if the mount cannot see it.
    package static let currentCommand: @Sendable () -> UInt64? = {
        current.flatMap { ProcessStatus(of: pid_t(bitPattern: $0.id))?.command }
    }

    var isGanesha: Bool { program == Self.ganesha }
    /// Whether Ganesha has made this request or an earlier one. It reads attributes as root.
    static var hasMetGanesha: Bool {
        if metGanesha.load(ordering: .relaxed) { return true }
        guard [0, .max].contains(ReaderPool.currentSlot?.user), current?.isGanesha == true else {
            return false
        }
        metGanesha.store(true, ordering: .relaxed)
        return true
    }

    private static var current: CallingProcess? {
        guard let slot = ReaderPool.currentSlot else { return nil }
        let user = slot.user == .max ? readProcessID("Uid", of: slot.thread) : slot.user
        return CallingProcess(thread: slot.thread, user: user)
    }

    /// The process that a thread had at its last request. It reads nothing.
    static func last(of thread: pid_t) -> CallingProcess? {
        threads.withLock { $0[thread]?.process }
    }
}

extension CallingProcess {
    init(thread: pid_t, user: UInt32) {
        let now = BootClock.now()
        let known = Self.threads.withLock { $0[thread] }
        if let known, known.process.user == user, known.isCurrent(at: now) {
            self = known.process
            return
        }
        let recent = known.flatMap { now - $0.read < Self.threadTerm ? $0 : nil }
        let id =
            recent.map { pid_t(bitPattern: $0.process.id) }
            ?? readProcessField("Tgid", in: "status", of: thread).flatMap { pid_t($0) } ?? thread
        let program = readProcessFile("comm", of: id).map { Array($0.utf8.dropLast()) } ?? []
        let same = known.flatMap { $0.process.id == id && $0.process.program == program ? $0 : nil }
        let host = same?.process.author.parts.host ?? Self.host(of: id, running: program)
        self.init(
            id: UInt32(bitPattern: id), user: user, program: program,
            author: Author(.init(user: user, program: program, host: host)))
        let new = Known(process: self, first: same?.first ?? now, read: now)
        Self.threads.withLock { $0.set(thread, to: new) }
    }

    /// Samba serves each workstation with a process of its own; see smbd(8). Any user can
    /// give a program that name, but only root's has the saved user ID 0.
    private static func host(of process: pid_t, running program: [UInt8]) -> [UInt8] {
        guard program.starts(with: "smbd".utf8),
            let users = readProcessField("Uid", in: "status", of: process)?.split(separator: "\t"),
            users.dropFirst(2).first == "0", let peer = TCPSocket.client(of: process)
        else { return host }
        return Array(peer.utf8)
    }
}
