// `martlet mount --restart`: the command's side.

package import Base
import Glibc
import Platform

package enum MountRestart {
    /// Asks a mount to replace its process with this program, and waits until that serves.
    /// `options` replace those of the same names.
    package static func request(_ entry: MountEntry, options: String, within limit: Interval)
        throws(MountProcessError)
    {
        guard geteuid() == 0 || geteuid() == entry.owner else {
            throw MountProcessError("only root and the user who mounted it can restart a mount")
        }
        let end = BootClock.now() + limit
        let reply = try exchange(with: entry, options, until: end)
        switch reply {
        case .restarted?: return
        case .failed(let cause)?: throw MountProcessError(cause)
        default:
            throw MountProcessError(
                "the mount process has not confirmed the restart; its log says what it waits for",
                isTimeout: true)
        }
    }

    /// Repeats the request if another restart, or a crash, replaces the process before its turn.
    private static func exchange(with entry: MountEntry, _ options: String, until end: Instant)
        throws(MountProcessError) -> MountMessage?
    {
        while true {
            let channel = try connect(to: entry, until: end)
            var hasBegun = false
            do throws(SystemCallError) {
                try channel.send(.restart(until: end, options: options, program: try .ownProgram()))
                while true {
                    let limit = end + SupervisedMount.grace - BootClock.now()
                    let reply = try channel.receiveMessage(within: limit)
                    guard case .restarting? = reply else { return reply }
                    hasBegun = true
                }
            } catch {
                guard error.code == EPIPE || error.code == ECONNRESET else {
                    throw MountProcessError("\(error)")
                }
                guard !hasBegun, BootClock.now() < end else {
                    throw MountProcessError("the mount process has ended; its log gives the cause")
                }
            }
        }
    }

    /// The socket is missing for a moment while a successor starts.
    private static func connect(to entry: MountEntry, until end: Instant) throws(MountProcessError)
        -> DescriptorChannel
    {
        let end = min(end, BootClock.now() + .seconds(5))
        while true {
            if let channel = MountSocket.restart.connect(to: entry) { return channel }
            guard BootClock.now() < end else {
                throw MountProcessError(
                    "no mount process accepts a restart. It has ended, waits for the cell after a "
                        + "crash, or runs in another network namespace")
            }
            BootClock.sleep(.milliseconds(20))
        }
    }
}
