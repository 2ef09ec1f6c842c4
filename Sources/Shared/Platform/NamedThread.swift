// Operating system threads, with names that `top -H` and debuggers show.

import Glibc

/// The system refused a thread, or the descriptors that the thread needs.
package struct ThreadError: Error, Hashable, Sendable, CustomStringConvertible {
    let name: String
    let code: Int32

    package init(name: String, code: Int32) { (self.name, self.code) = (name, code) }

    package var description: String {
        let limit =
            code == EMFILE || code == ENFILE
            ? "the limit on open files (ulimit -n, LimitNOFILE)"
            : "the memory (ulimit -v) and the limit on tasks (ulimit -u, TasksMax)"
        return "cannot start the thread \(name): \(String(cString: strerror(code))); check \(limit)"
    }

    /// Prints the error and exits with 1, for a thread that the program cannot do without.
    package func exitProcess() -> Never {
        let line = "martlet: \(self)\n"
        _ = write(STDERR_FILENO, line, line.utf8.count)
        endProcess(1)
    }
}

/// A running thread. Its owner calls `join` or `detach` once.
package final class NamedThread: @unchecked Sendable {
    private final class Start {
        let name: String
        let body: @Sendable () -> Void

        init(_ name: String, _ body: @escaping @Sendable () -> Void) {
            self.name = name
            self.body = body
        }
    }
    private typealias SetName = @convention(c) (pthread_t, UnsafePointer<CChar>) -> Int32
    /// The Glibc module does not import GNU extensions.
    private static let setName = dlsym(nil, "pthread_setname_np").map {
        unsafeBitCast($0, to: SetName.self)
    }

    private enum Handle {
        case system(pthread_t)
        case hosted(join: () -> Void)
    }
    private let handle: Handle

    /// Runs `body` on a new thread. Linux limits `name` to 15 bytes.
    package init(starting name: String, _ body: @escaping @Sendable () -> Void) throws(ThreadError)
    {
        if let host = Host.current {
            handle = .hosted(join: host.start(body))
        } else {
            handle = .system(try Self.create(name, body))
        }
    }

    /// Starts a thread that the process cannot do without. A failure stops the process.
    package convenience init(_ name: String, _ body: @escaping @Sendable () -> Void) {
        do throws(ThreadError) {
            try self.init(starting: name, body)
        } catch {
            error.exitProcess()
        }
    }

    /// Starts `count` threads, or as many as the system allows. Throws if it allows none.
    package static func start(
        upTo count: Int, _ name: String, _ body: @escaping @Sendable () -> Void
    ) throws(ThreadError) -> [NamedThread] {
        var threads = [try NamedThread(starting: name, body)]
        while threads.count < count, let thread = try? NamedThread(starting: name, body) {
            threads.append(thread)
        }
        return threads
    }

    /// Waits until the thread has ended.
    package func join() {
        switch handle {
        case .system(let thread): pthread_join(thread, nil)
        case .hosted(let join): join()
        }
    }

    /// Lets the thread end without a join.
    package func detach() {
        if case .system(let thread) = handle { pthread_detach(thread) }
    }

    /// Starts a thread that is never joined.
    package static func detach(_ name: String, _ body: @escaping @Sendable () -> Void) {
        NamedThread(name, body).detach()
    }

    private static func create(
        _ name: String, _ body: @escaping @Sendable () -> Void
    ) throws(ThreadError) -> pthread_t {
        guard Memory.admitsThread() else { throw ThreadError(name: name, code: ENOMEM) }
        var thread = pthread_t()
        let start = Unmanaged.passRetained(Start(name, body))
        let result = pthread_create(
            &thread, nil,
            { argument in
                let start = Unmanaged<Start>.fromOpaque(argument!).takeRetainedValue()
                _ = NamedThread.setName?(pthread_self(), start.name)
                start.body()
                return nil
            }, start.toOpaque())
        guard result == 0 else {
            start.release()
            throw ThreadError(name: name, code: result)
        }
        return thread
    }
}
