// The totals of a directory as extended attributes (Q5). They are not listed, so that no program
// copies them. They also have the names that programs for CephFS expect.

import Base
import CFuse
import Client
import ClientSessions
import Glibc
import Platform

enum TotalsAttribute: String {
    case rbytes, rfiles, rsubdirs, rentries, rctime

    private static let prefixes = ["martlet.dir.", "ceph.dir."]

    init?(_ name: UnsafePointer<CChar>) {
        guard let prefix = Self.prefixes.first(where: { strncmp(name, $0, $0.utf8.count) == 0 })
        else { return nil }
        self.init(rawValue: String(cString: name + prefix.utf8.count))
    }

    fileprivate func text(of totals: DirectoryTotals) -> String {
        switch self {
        case .rbytes: return "\(totals.bytes)"
        case .rfiles: return "\(totals.files)"
        case .rsubdirs: return "\(totals.directories - 1)"
        case .rentries: return "\(totals.files + totals.directories - 1)"
        case .rctime:
            let time = totals.changed.systemTime
            return "\(time.tv_sec).\(String(1_000_000_000 + time.tv_nsec).dropFirst())"
        }
    }
}

extension FuseOperations {
    /// Only a live directory has totals.
    func value(
        of attribute: TotalsAttribute, _ number: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) -> [UInt8] {
        let directory = inode(number)
        guard !directory.isHistorical else { throw .noAttribute }
        do throws(FileError) {
            let scope = scope(of: request, below: directory)
            let totals = try fileSystem.totals(of: directory, in: scope, cancellation)
            return Array(attribute.text(of: totals).utf8)
        } catch {
            throw error == .notDirectory ? .noAttribute : error
        }
    }
}
