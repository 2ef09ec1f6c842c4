// A Unix user and group on the command line.

import Base
import Glibc
import MartletKit

extension ClientKey.Owner {
    /// Parses `USER:GROUP`. Each part is a number, or a name on this host.
    init(_ text: String, of option: String) throws(MartletError) {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 2, !parts.contains("") else {
            throw MartletError(
                .usage, "\(option) '\(text)': expected USER:GROUP, such as 1000:1000")
        }
        func id(_ part: String, _ kind: String, named: UInt32?) throws(MartletError) -> UInt32 {
            // chown(2) reserves the highest number.
            if let id = UInt32(part) ?? named, id != .max { return id }
            throw MartletError(
                .usage,
                "\(option) '\(text)': '\(part)' is neither a \(kind) on this host nor a number "
                    + "below \(UInt32.max)")
        }
        self.init(
            user: try id(parts[0], "user", named: getpwnam(parts[0])?.pointee.pw_uid),
            group: try id(parts[1], "group", named: getgrnam(parts[1])?.pointee.gr_gid))
    }

    var argument: String { "\(user):\(group)" }
    var octalUmask: String { String(String(0o1000 + umask, radix: 8).dropFirst()) }
    /// Whether root squashing would change the user or the group.
    var hasRootID: Bool { user == 0 || group == 0 }
}
