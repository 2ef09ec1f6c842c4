// Operating system threads, with names that `top -H` and debuggers show.

import Glibc

/// A running thread. Its owner calls `join` once.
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

    private let waitForEnd: () -> Void

    /// Runs `body` on a new thread. Linux limits `name` to 15 bytes.
    package init(_ name: String, _ body: @escaping @Sendable () -> Void) {
        if let host = Host.current {
            waitForEnd = host.start(body)
        } else {
            let thread = Self.create(name, body)
            waitForEnd = { pthread_join(thread, nil) }
        }
    }

    /// Waits until the thread has ended.
    package func join() { waitForEnd() }

    /// Starts a thread that is never joined.
    package static func detach(_ name: String, _ body: @escaping @Sendable () -> Void) {
        if let host = Host.current {
            _ = host.start(body)
        } else {
            pthread_detach(create(name, body))
        }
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
