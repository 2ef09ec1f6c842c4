// Event loops on threads of their own. NIO's groups trap if the system refuses a thread.

package import NIOCore
import NIOPosix
package import Platform
import Synchronization

package final class EventLoops: Sendable {
    private let loops: [any EventLoop]
    private let turn = Atomic<Int>(0)
    private let isShutDown = Atomic<Bool>(false)

    /// Starts `count` loops, or as many as the system allows. Throws if it allows none.
    package init(starting name: String, upTo count: Int = 1) throws(ThreadError) {
        let started = Monitor<[any EventLoop]>([])
        let threads = try NamedThread.start(upTo: count, name) {
            MultiThreadedEventLoopGroup.withCurrentThreadAsEventLoop { loop in
                started.update { $0.append(loop) }
            }
        }
        for thread in threads { thread.detach() }
        loops = started.wait { $0.count == threads.count ? exchange(&$0, with: []) : nil }
    }
    /// Starts loops that the program cannot do without. A failure ends the process.
    package convenience init(_ name: String, upTo count: Int = 1) {
        do throws(ThreadError) {
            try self.init(starting: name, upTo: count)
        } catch {
            error.exitProcess()
        }
    }

    /// Returns each loop in turn.
    package func next() -> any EventLoop {
        loops[turn.wrappingAdd(1, ordering: .relaxed).oldValue % loops.count]
    }

    /// Closes all channels and ends the threads. Blocks, so it must not run on one of the loops.
    package func shutDown() {
        guard !isShutDown.exchange(true, ordering: .relaxed) else { return }
        // A loop fails only if it has already stopped.
        for loop in loops { try? loop.syncShutdownGracefully() }
    }
}
