// Operating system threads, with names that `top -H` and debuggers show.

import Glibc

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
    package init(_ name: String, _ body: @escaping @Sendable () -> Void) {
        if let host = Host.current {
            handle = .hosted(join: host.start(body))
        } else {
            handle = .system(Self.create(name, body))
        }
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

    private static func create(_ name: String, _ body: @escaping @Sendable () -> Void) -> pthread_t
    {
        var thread = pthread_t()
        let result = pthread_create(
            &thread, nil,
            { argument in
                let start = Unmanaged<Start>.fromOpaque(argument!).takeRetainedValue()
                _ = NamedThread.setName?(pthread_self(), start.name)
                start.body()
                return nil
            }, Unmanaged.passRetained(Start(name, body)).toOpaque())
        precondition(result == 0, "cannot start thread \(name): errno \(result)")
        return thread
    }
}
