// The parent process of a mount with `-o keeper`. It holds the mount's descriptors, and starts a
// successor when the mount process crashes. It has no connection to the cell.
//
// To other processes it stands for the mount: it passes signals and its supervisor's requests on,
// answers `martlet umount`, and ends with the status of the last mount process.

import Base
import Glibc
package import Logging
import Platform

package final class MountKeeper: Sendable {
    private struct State {
        var child: SupervisedMount?
        var service: MountService?
        var isStopping = false
    }
    package static let usualCrashLimit = 5
    private static let crashWindow = Interval.seconds(60)

    private let settings: MountSettings
    private let crashLimit: Int
    private let log: Logger
    private let state = Locked(State())
    private var links: MountLinks { settings.links }

    /// The mount fails after `crashLimit` crashes within a minute.
    package init(_ settings: MountSettings, crashLimit: Int, log: Logger) {
        (self.settings, self.crashLimit, self.log) = (settings, crashLimit, log)
    }

    /// Returns the exit status once the mount has ended, or is suspended.
    package func run() -> Int32 {
        NamedThread.detach("signals") { self.forwardSignals() }
        if let parent = links.parent { NamedThread.detach("supervisor") { self.obey(parent) } }
        var crashes: [Instant] = []
        while true {
            let end = runChild()
            let (service, isStopping) = state.withLock { ($0.service, $0.isStopping) }
            if let farewell = end.farewell {
                finish(with: farewell)
                return end.status ?? 0
            }
            guard let service else {
                links.parent?.report(.failed(end.error.description))
                return end.status ?? 1
            }
            guard service.descriptors.isConnected else {
                let loss = "its process \(end.ending) before it had confirmed the pending writes"
                log.error("the mount has ended, but \(loss)")
                finish(with: .unmounted(loss: loss))
                return 1
            }
            let now = BootClock.now()
            crashes = crashes.filter { now - $0 < Self.crashWindow } + [now]
            guard !isStopping, crashes.count < crashLimit else {
                giveUp(service, "the mount process \(end.ending)", isStopping: isStopping)
                return 1
            }
            log.error("the mount process \(end.ending); starting a successor")
        }
    }

    /// Starts a mount process, and waits for its end.
    private func runChild() -> SupervisedMount.State {
        do {
            let child = try state.withLock { state in
                var own = MountLinks()
                own.keys = try .privateFile(Array(settings.keyText().utf8))
                own.inherited = state.service?.descriptors ?? links.inherited
                own.roles = links.roles.union([.kept])
                let child = try SupervisedMount(
                    state.service?.program.path ?? "/proc/self/exe",
                    state.service?.arguments ?? settings.arguments(""), own
                ) { self.didServe($0) }
                if state.isStopping { child.signal(SIGTERM) }
                state.child = child
                return child
            }
            return child.waitForExit()
        } catch {
            log.error("cannot start a mount process: \(error)")
            BootClock.sleep(Limits.retryLast)
            return SupervisedMount.State(failure: "\(error)", status: 1)
        }
    }

    private func didServe(_ service: MountService) {
        let isFirst = state.withLock { exchange(&$0.service, with: service) == nil }
        guard isFirst else { return }
        if settings.detaches { setsid() }
        if let device = service.device {
            NamedThread.detach("umount-socket") { MountProcess.serve(device) }
        }
        links.parent?.report(.serving(service))
    }

    private func finish(with farewell: MountMessage) {
        if case .unmounted(let loss?) = farewell { MountProcess.announce(loss) }
        links.parent?.report(farewell)
    }

    private func giveUp(_ service: MountService, _ cause: String, isStopping: Bool) {
        // The supervisor's next mount process takes over.
        if isStopping, links.roles.contains(.supervised) { return log.error("\(cause)") }
        let reason = isStopping ? "while it was stopping" : "\(crashLimit) times within a minute"
        let text = "\(cause); it has failed \(reason), so the mount ends. Unsynced changes are lost"
        log.error("\(text)")
        // Other processes may hold the connection open, and would leave its calls waiting.
        if let device = service.device { MountGuard.abort(device: device) }
        finish(with: .unmounted(loss: text))
    }

    private func stop(with number: Int32) {
        state.withLock { state in
            state.isStopping = true
            state.child?.signal(number)
        }
    }

    private func forwardSignals() {
        while true {
            let number = MountSignals.next()
            guard MountSignals.reopensLog(number) else {
                stop(with: number)
                continue
            }
            settings.reopenLog()
            state.withLock { $0.child?.signal(number) }
        }
    }

    private func obey(_ parent: DescriptorChannel) {
        while true {
            do {
                guard case .suspend(let end)? = try parent.receiveMessage(within: nil) else {
                    continue
                }
                guard let child = state.withLock({ $0.child }) else { continue }
                try child.suspend(within: end - BootClock.now())
            } catch let error as MountProcessError {
                parent.report(.failed(error.description))
            } catch {
                log.warning("the supervisor has ended")
                return stop(with: SIGTERM)
            }
        }
    }
}
