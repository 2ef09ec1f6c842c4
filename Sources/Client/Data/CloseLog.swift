// Numbers the closes of writable files in delegated directories. A descriptor that has already
// overwritten content uses the numbers to decide whether it must wait for closed files again (K19).

import Base
import ClientSessions
import Platform

final class CloseLog: Sendable {
    private struct State {
        var last: UInt64 = 0
        var byDirectory = RecentTable<InodeID, UInt64>(generation: Limits.rights)
    }
    private let state = Locked(State())

    func record(in directory: InodeID) {
        state.withLock { state in
            state.last += 1
            state.byDirectory.set(directory, to: state.last)
        }
    }

    /// The number of the last close in one directory, or in any if `directory` is nil.
    func last(in directory: InodeID? = nil) -> UInt64 {
        state.withLock { state in
            guard let directory else { return state.last }
            return state.byDirectory[directory] ?? 0
        }
    }
}
