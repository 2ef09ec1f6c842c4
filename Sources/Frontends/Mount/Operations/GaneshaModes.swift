// The modes that NFS-Ganesha sees. It checks its users against the mode alone, and then opens files
// as root. With an ACL, the group's bits are only a mask, so the mount shows it a stricter mode.

import Base
import Client
import ClientSessions
import FileTree

extension Attributes {
    /// Whether the kernel must not cache these attributes, because its callers see different modes.
    var dependsOnCaller: Bool { flags.contains(.accessList) && CallingProcess.hasMetGanesha }
}

extension FuseOperations {
    /// For Ganesha, the mode admits nobody whom the ACL excludes.
    func shown(_ file: Attributes, to request: FuseRequest, _ cancellation: Cancellation)
        throws(FileError) -> Attributes
    {
        guard file.dependsOnCaller, file.links > 0, request.process.isGanesha,
            let entries = try fileSystem.accessList(of: file, cancellation)
        else { return file }
        let mask = file.mode >> 3 & 7
        var (group, others) = (mask, file.mode & 7)
        for entry in entries where entry.tag != .user || entry.id != file.user {
            // A named user may be in the file's group or not.
            if entry.tag == .group || entry.tag == .user { group &= entry.rights }
            if entry.tag == .namedGroup || entry.tag == .user { others &= entry.rights & mask }
        }
        var shown = file
        shown.mode = file.mode & ~0o77 | group << 3 | others
        return shown
    }
}
