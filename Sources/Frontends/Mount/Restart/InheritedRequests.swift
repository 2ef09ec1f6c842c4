// Restores the kernel's view of a mount in a successor: its handles, its node numbers, and the
// requests that the predecessor has read but not answered (K35).

import Base
import Client
import ClientKernel
import ClientSessions
import Logging
import Platform

extension FuseOperations {
    /// Takes over, and fails the inherited requests that must not run twice. Returns the slots of
    /// the others. The kernel's requests must not be read before this returns.
    func takeOver(_ memory: MountMemory, lock: MountLock?, device: Int32, log: Logger)
        throws(MountError) -> [Int]
    {
        // An answered request must not be repeated: it could take a lock that was released since.
        let pending = (0..<ReaderPool.slots).filter { memory.slot($0).isUnanswered(on: device) }
        let slots = pending.map(memory.slot)
        let state: InheritedState
        do throws(FileError) {
            state = try fileSystem.takeOver(
                abandoned: Set(slots.map(\.unique)),
                failed: slots.filter(\.isBackgroundWrite).map { inode($0.node) }, lock: lock)
        } catch {
            throw .system("taking over the mount's session", error.errno)
        }
        for handle in state.handles { files.inherit(handle.file, isDirect: handle.isDirect) }
        // The predecessor may have read the request with which the kernel forgot a node.
        for alias in state.aliases {
            nodes.inherit(alias.node, in: alias.parent, alias.entry)
            if !pages.knows(alias.node) { forget(alias.node, count: .max) }
        }
        for inode in state.retained where !pages.knows(inode.rawValue) {
            forget(inode.rawValue, count: .max)
        }
        // The fence has passed, so a change that fails here cannot take effect later.
        let failed = slots.filter { !$0.isRepeatable }
        for slot in failed { slot.fail(on: device) }
        memory[state.wasSettled ? .restarts : .crashes] += 1
        log.notice(
            state.wasSettled ? "restarted" : "recovered from a crash",
            metadata: [
                "descriptors": "\(state.handles.count)", "failed calls": "\(failed.count)",
                "repeated calls": "\(slots.count - failed.count)",
            ])
        return pending.filter { memory.slot($0).isRepeatable }
    }
}
