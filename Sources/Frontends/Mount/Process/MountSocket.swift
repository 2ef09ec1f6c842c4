// The abstract sockets on which the processes of a mount accept requests (FORMATS.md).

import Base
import Glibc
import Platform

enum MountSocket: String {
    /// Of the mount process.
    case restart
    /// Of the `MountGuard`.
    case `guard`

    private func address(_ device: String) -> UnixAddress {
        .abstract("martlet \(rawValue) \(device)")
    }

    /// Returns nil unless a process of root or of the mount's owner has the socket.
    func connect(to entry: MountEntry) -> DescriptorChannel? {
        guard let channel = try? DescriptorChannel(connectingTo: address(entry.device)),
            let user = channel.socket.peer?.user, user == 0 || user == entry.owner
        else { return nil }
        return channel
    }

    /// Passes the requests of root and of this user to `body`. Returns only after an error.
    func serve(_ device: String, _ body: (DescriptorChannel, MountMessage) -> Void)
        -> SystemCallError
    {
        do throws(SystemCallError) {
            let listener = try listen(on: address(device))
            while true {
                guard let channel = try listener.accept(within: nil),
                    let user = channel.socket.peer?.user, user == 0 || user == geteuid(),
                    let message = try? channel.receiveMessage(within: .seconds(5))
                else { continue }
                body(channel, message)
            }
        } catch {
            return error
        }
    }

    /// A predecessor, or an earlier mount with the same device number, may still have the name.
    private func listen(on address: UnixAddress) throws(SystemCallError) -> ChannelListener {
        while true {
            do throws(SystemCallError) {
                return try ChannelListener(on: address)
            } catch {
                guard error.code == EADDRINUSE else { throw error }
                BootClock.sleep(.poll)
            }
        }
    }
}
