// A copy of the descriptors of a mount. The kernel aborts the mount when the last copy is closed.

import MartletKit
import Mount
import Platform

struct HeldMount: Sendable {
    /// Names the mount in messages. It is random, because the kernel reuses device numbers.
    let token: String
    /// The words of a `MountRecord`. The holder does not interpret them.
    let record: [String]
    /// /dev/fuse and the recovery log. The holder also keeps any that a later release adds.
    let descriptors: [Descriptor]

    var inheritance: MountDescriptors {
        MountDescriptors(fuse: descriptors[0], log: descriptors[1])
    }
    var isConnected: Bool { inheritance.isConnected }
}

/// What a plugin must know to serve an existing mount.
struct MountRecord: Sendable {
    let volume: String
    /// Below the root of the nodes.
    let directory: RemotePath
    let staging: String
    let options: [String]
    /// No other node may mount the volume for writing.
    var isExclusive = false
    /// `major:minor`, as in mountinfo.
    var device = ""

    var words: [String] {
        [volume, directory.bytes.text, staging, options.joined(separator: ","), device]
            + [isExclusive ? "exclusive" : ""]
    }
}

extension MountRecord {
    init(words: [String]) throws {
        guard words.count >= 5, let options = SystemOptions.split(words[3]) else {
            throw DriverError(.internal, "the description of a mount is invalid")
        }
        self.init(
            volume: words[0], directory: try RemotePath(words[1]), staging: words[2],
            options: options, isExclusive: words.dropFirst(5).first == "exclusive", device: words[4]
        )
    }
}
