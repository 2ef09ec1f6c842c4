// Recognizes the close of a descriptor that a process has only inherited (K61).
//
// A child closes its parent's descriptors between fork and exec. If that waited for the parent's
// data, a program could not start another one during an outage, not even to end that outage.

import ClientKernel
import Glibc
import Platform

final class InheritedHandles: Sendable {
    /// The kernel writes a mapped page through any handle, and does not name the process.
    private let mappedWrites = Locked(0)

    func noteOpen(of handle: KernelHandle, by thread: pid_t) {
        let count = mappedWrites.withLock { $0 }
        handle.opener.withLock { $0 = (thread, count) }
    }

    func noteMappedWrite() { mappedWrites.withLock { $0 += 1 } }

    func noteWrite(through handle: KernelHandle, by thread: pid_t) {
        handle.opener.withLock { if $0?.thread != thread { $0 = nil } }
    }

    /// False only if it is certain that the thread's process has not used the handle to write.
    func mayHaveWritten(_ thread: pid_t, through handle: KernelHandle) -> Bool {
        guard let opener = handle.opener.withLock({ $0 }), opener.thread != thread,
            opener.mappedWrites == mappedWrites.withLock({ $0 }),
            let own = readProcessField("Tgid", in: "status", of: thread),
            let other = readProcessField("Tgid", in: "status", of: opener.thread)
        else { return true }
        return own == other
    }
}
