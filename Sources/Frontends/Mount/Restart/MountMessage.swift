// The messages between a mount process and its keeper, its supervisor or `martlet mount --restart`
// (FORMATS.md). The two sides can run different releases, so unknown messages are ignored.

import Base
import Platform

/// All that is needed to start a successor.
struct MountService: Sendable {
    let descriptors: MountDescriptors
    let program: Descriptor
    let arguments: [String]
    /// `major:minor`, if it is known.
    let device: String?
}

enum MountMessage: Sendable {
    // To the mount process. It refuses if it cannot finish before the instant.
    case suspend(until: Instant)
    case restart(until: Instant, options: String, program: Descriptor)
    // To the guard. It answers the first two with `unmounted`.
    case inquire
    /// Like `inquire`, but as if the mount process had died.
    case supposeDeath
    /// The guard's device number belongs to a new mount.
    case dismiss
    // From the mount process.
    case serving(MountService)
    /// It is this request's turn.
    case restarting
    case restarted
    case suspended
    /// With a description of the lost changes, if there were any.
    case unmounted(loss: String?)
    case failed(String)

    fileprivate init?(_ message: DescriptorChannel.Message) {
        let (words, descriptors) = (message.words, message.descriptors)
        let text = words.count > 1 && !words[1].isEmpty ? words[1] : nil
        let end = text.flatMap { Int64($0) }.map(Instant.init(nanoseconds:)) ?? .zero
        switch words.first {
        case "suspend": self = .suspend(until: end)
        case "restart" where words.count > 2 && descriptors.count == 1:
            self = .restart(until: end, options: words[2], program: descriptors[0])
        case "serving" where descriptors.count == 3:
            self = .serving(
                MountService(
                    descriptors: MountDescriptors(fuse: descriptors[0], log: descriptors[1]),
                    program: descriptors[2], arguments: Array(words.dropFirst(2)), device: text))
        case "inquire": self = .inquire
        case "suppose-death": self = .supposeDeath
        case "dismiss": self = .dismiss
        case "restarting": self = .restarting
        case "restarted": self = .restarted
        case "suspended": self = .suspended
        case "unmounted": self = .unmounted(loss: text)
        case "failed": self = .failed(text ?? "")
        default: return nil
        }
    }
}

extension DescriptorChannel {
    func send(_ message: MountMessage) throws(SystemCallError) {
        switch message {
        case .suspend(let end): try send(["suspend", "\(end.nanoseconds)"])
        case .restart(let end, let options, let program):
            try send(["restart", "\(end.nanoseconds)", options], [program])
        case .serving(let service):
            try send(
                ["serving", service.device ?? ""] + service.arguments,
                [service.descriptors.fuse, service.descriptors.log, service.program])
        case .inquire: try send(["inquire"])
        case .supposeDeath: try send(["suppose-death"])
        case .dismiss: try send(["dismiss"])
        case .restarting: try send(["restarting"])
        case .restarted: try send(["restarted"])
        case .suspended: try send(["suspended"])
        case .unmounted(let loss): try send(["unmounted", loss ?? ""])
        case .failed(let cause): try send(["failed", cause])
        }
    }

    /// Sends a result. If the peer has ended, nobody needs it.
    func report(_ message: MountMessage) { try? send(message) }

    /// Like `receive`. An unknown message also yields nil.
    func receiveMessage(within limit: Interval?) throws(SystemCallError) -> MountMessage? {
        try receive(within: limit).flatMap(MountMessage.init)
    }
}
