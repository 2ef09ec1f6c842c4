// Event loops on threads of their own. NIO's groups trap if the system refuses a thread.

import Glibc
package import NIOCore
import NIOPosix
package import Platform
import Synchronization

package final class EventLoops: Sendable {
    private struct State {
        var loops: [any EventLoop]
        var limit: Int
        var turn = 0
    }
    /// The loops for the data of a client or a gateway: one for every two cores, which leaves cores
    /// for compression and checksums.
    package static let forData = min(max(Resources.cores / 2, 1), 16)

    private let name: String
    private let state: Locked<State>
    private let isShutDown = Atomic<Bool>(false)

    /// Starts one loop. `next` starts further ones, up to `count` or as many as the system allows.
    package init(starting name: String, upTo count: Int = 1) throws(ThreadError) {
        self.name = name
        state = Locked(State(loops: [try Self.startLoop(name)], limit: count))
    }
    /// Starts loops that the program cannot do without. A failure ends the process.
    package convenience init(_ name: String, upTo count: Int = 1) {
        do throws(ThreadError) {
            try self.init(starting: name, upTo: count)
        } catch {
            error.exitProcess()
        }
    }

    private static func startLoop(_ name: String) throws(ThreadError) -> any EventLoop {
        try requireDescriptors(name)
        let started = Monitor<(any EventLoop)?>(nil)
        try NamedThread(starting: name) {
            MultiThreadedEventLoopGroup.withCurrentThreadAsEventLoop { loop in
                started.update { $0 = loop }
            }
        }.detach()
        return started.wait { $0.take() }
    }

    /// NIO traps unless each loop gets three descriptors, which it opens itself.
    /// Another thread can still take them after this check, so the check includes some spare ones.
    private static func requireDescriptors(_ name: String) throws(ThreadError) {
        var opened: [Int32] = []
        defer { for descriptor in opened { close(descriptor) } }
        while opened.count < 3 + 8 {
            let descriptor = open("/dev/null", O_RDONLY | O_CLOEXEC)
            guard descriptor >= 0 else {
                if errno == EMFILE || errno == ENFILE { throw ThreadError(name: name, code: errno) }
                return  // A sandbox may hide the device, which says nothing about the limit.
            }
            opened.append(descriptor)
        }
    }

    /// Returns each loop in turn.
    package func next() -> any EventLoop {
        state.withLock { state in
            if state.turn == state.loops.count, state.turn < state.limit {
                if let loop = try? Self.startLoop(name) { state.loops.append(loop) }
            }
            if state.turn == state.loops.count { state.turn = 0 }
            defer { state.turn += 1 }
            return state.loops[state.turn]
        }
    }

    /// Closes all channels and ends the threads. Blocks, so it must not run on one of the loops.
    package func shutDown() {
        guard !isShutDown.exchange(true, ordering: .relaxed) else { return }
        let loops = state.withLock { state in
            state.limit = 0
            return state.loops
        }
        // A loop fails only if it has already stopped.
        for loop in loops { try? loop.syncShutdownGracefully() }
    }
}
