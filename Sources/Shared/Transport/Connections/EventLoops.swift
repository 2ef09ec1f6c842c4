// Event loops on threads of their own. NIO's groups trap if the system refuses a thread.

import Glibc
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
        try Self.requireDescriptors(for: count, name)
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

    /// NIO traps unless each loop gets three descriptors, which it opens itself.
    /// Another thread can still take them after this check, so the check includes some spare ones.
    private static func requireDescriptors(for loops: Int, _ name: String) throws(ThreadError) {
        var opened: [Int32] = []
        defer { for descriptor in opened { close(descriptor) } }
        while opened.count < 3 * loops + 8 {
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
        loops[turn.wrappingAdd(1, ordering: .relaxed).oldValue % loops.count]
    }

    /// Closes all channels and ends the threads. Blocks, so it must not run on one of the loops.
    package func shutDown() {
        guard !isShutDown.exchange(true, ordering: .relaxed) else { return }
        // A loop fails only if it has already stopped.
        for loop in loops { try? loop.syncShutdownGracefully() }
    }
}
