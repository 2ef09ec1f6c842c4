// A mount process as its parent sees it. The parent is a keeper, or the node plugin of Kubernetes.

package import Base
import Glibc
import Platform

/// Why a mount process did not do what it was asked.
package struct MountProcessError: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String
    /// The time limit has passed.
    package var isTimeout = false

    init(_ cause: String, isTimeout: Bool = false) {
        (description, self.isTimeout) = (cause, isTimeout)
    }
}

package final class SupervisedMount: Sendable {
    struct State {
        var service: MountService?
        var failure: String?
        /// `suspended` or `unmounted`; nil if the process has crashed or still runs.
        var farewell: MountMessage?
        /// The exit code, or 128 plus the signal.
        var status: Int32?
    }
    /// The time that a process gets, beyond its deadline, to say why it has missed that.
    static let grace = Interval.seconds(10)
    private static let checkInterval = Interval.milliseconds(250)

    package let process: Int32
    private let channel: DescriptorChannel
    private let observed = Monitor(State())

    /// Runs `martlet ARGUMENTS`, which must mount in the foreground, and returns once it serves.
    /// `takingOver` are the descriptors of a mount whose process has suspended or died.
    package static func start(
        program: String, arguments: [String], takingOver: MountDescriptors?, within limit: Interval
    ) throws(MountProcessError) -> SupervisedMount {
        var links = MountLinks()
        (links.inherited, links.roles) = (takingOver, [.supervised])
        let mount = try SupervisedMount(program, arguments, links)
        let state = mount.observed.wait(atMost: limit) {
            $0.service != nil || $0.status != nil ? $0 : nil
        }
        guard let state else {
            mount.signal(SIGKILL)
            throw MountProcessError(
                "the mount did not start within \(limit.wholeSeconds) s; `martlet health` shows "
                    + "whether the cell answers", isTimeout: true)
        }
        guard state.service != nil else { throw state.error }
        return mount
    }

    /// `didServe` is called whenever the process, or a program that replaces it, starts to serve.
    init(
        _ program: String, _ arguments: [String], _ links: MountLinks,
        didServe: @escaping @Sendable (MountService) -> Void = { _ in }
    ) throws(MountProcessError) {
        do throws(SystemCallError) {
            var links = links
            let (own, theirs) = try DescriptorChannel.pair()
            links.parent = theirs
            (process, channel) = (try links.spawn(program, arguments), own)
        } catch {
            throw MountProcessError("\(error)")
        }
        NamedThread.detach("mount-watch") { self.watch(didServe) }
    }

    /// Valid once `start` has returned.
    package var descriptors: MountDescriptors { state.service!.descriptors }
    var state: State { observed.withLock { $0 } }

    /// Returns the exit status, or nil if the process still runs after the time limit.
    package func waitForExit(within limit: Interval) -> Int32? {
        observed.wait(atMost: limit, polling: false) { $0.status }
    }
    func waitForExit() -> State { observed.wait { $0.status == nil ? nil : $0 } }

    /// Describes the changes that were lost, once the process has ended after an unmount.
    package var loss: String? {
        if case .unmounted(let loss)? = state.farewell { loss } else { nil }
    }

    /// Stores all changes and ends the process. The file system stays attached, and its calls wait
    /// for a successor. After an error, the process still serves unless it has crashed.
    package func suspend(within limit: Interval) throws(MountProcessError) {
        observed.withLock { $0.failure = nil }
        // If the process has ended, the wait says how.
        channel.report(.suspend(until: BootClock.now() + limit))
        let state = observed.wait(atMost: limit + Self.grace) {
            $0.failure != nil || $0.status != nil ? $0 : nil
        }
        guard let state else {
            throw MountProcessError("process \(process) does not answer", isTimeout: true)
        }
        guard state.farewell != nil else { throw state.error }
    }

    /// The process id cannot have been reused, because the reaping also sets the status.
    package func signal(_ number: Int32) {
        observed.withLock { if $0.status == nil { kill(process, number) } }
    }

    /// `waitpid` alone would deadlock: a thread that invalidates a page cannot exit until a
    /// successor has answered the read of that page (K36).
    private func watch(_ didServe: (MountService) -> Void) {
        var deadStatus: Int32?
        while true {
            do throws(SystemCallError) {
                let limit = deadStatus == nil ? Self.checkInterval : .zero
                if let message = try channel.receiveMessage(within: limit) {
                    apply(message, didServe)
                    continue
                }
            } catch {
                break
            }
            if deadStatus != nil { break }
            deadStatus = ThreadState(of: process)?.exitStatus
        }
        if let deadStatus { observed.update { $0.status = deadStatus } }
        _ = ChildProcess.wait(for: process, reaps: false)
        observed.update { $0.status = ChildProcess.wait(for: process) }
    }

    private func apply(_ message: MountMessage, _ didServe: (MountService) -> Void) {
        switch message {
        case .serving(let service):
            didServe(service)
            observed.update { $0.service = service }
        case .failed(let cause): observed.update { $0.failure = cause }
        case .suspended, .unmounted: observed.update { $0.farewell = message }
        case .suspend, .restart, .inquire, .supposeDeath, .dismiss, .restarting, .restarted: break
        }
    }
}

extension SupervisedMount.State {
    /// How the process has ended.
    var ending: String {
        let code = status ?? 0
        return code > 128 ? "was ended by signal \(code - 128)" : "exited with status \(code)"
    }
    var error: MountProcessError { MountProcessError(failure ?? "the mount process \(ending)") }
}
