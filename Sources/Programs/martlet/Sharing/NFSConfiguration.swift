// The text of ganesha-config(8) and exports(5) for Martlet's mounts (decision 0081).

import Base
import Glibc
import MartletAdmin
import MartletKit
import Mount

struct NFSConfiguration {
    private static let leases = "/proc/sys/fs/leases-enable"

    let shares: [NamedShare]
    /// Hosts and networks.
    let clients: [String]

    init(_ shares: [NamedShare], clients: [String]) throws(MartletError) {
        (self.shares, self.clients) = (shares, clients)
        if let bad = clients.first(where: { !Self.isClient($0) }) {
            throw MartletError(
                .usage,
                "--clients \(bad.shellQuoted): expected a host name, an address, or a network such "
                    + "as 10.77.0.0/24")
        }
    }

    private static func isClient(_ text: String) -> Bool {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        var address = in6_addr()
        for (family, bits) in [(AF_INET, 32), (AF_INET6, 128)]
        where inet_pton(family, parts[0], &address) == 1 {
            return parts.count == 1
                || parts.count == 2 && (0...bits).contains { "\($0)" == parts[1] }
        }
        return text.first?.isLetter == true
            && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-.".contains($0)) }
    }

    private func requireDurability(_ isServed: KeyPath<SharedDirectory, Bool>) throws(MartletError)
    {
        guard let share = shares.first(where: { !$0.directory[keyPath: isServed] }) else { return }
        throw share.directory.refusal(
            "the mount runs in a container and cannot recognize the NFS server, so a crash could "
                + "lose confirmed changes", "mount again with -o dirsync")
    }

    func forGanesha() throws(MartletError) -> String {
        try requireDurability(\.facts.servesGanesha)
        // The setting fsid_type would give two mounts the same ID.
        let first = shares[0].directory
        if let other = shares.first(where: { $0.directory.mount.device != first.mount.device }) {
            throw other.directory.refusal(
                "one Ganesha has stable file handles for only one mount",
                "mount a common parent of the directories")
        }
        let common = """
            # Written by `martlet share nfs`.
            NFS_CORE_PARAM {
                Protocols = 4;
                Enable_NLM = false;
                Enable_RQUOTA = false;
                Enable_UDP = false;
            }
            NFSv4 {
                Delegations = false;
                Only_Numeric_Owners = true;
            }
            # Ganesha does not learn of changes by other mounts, so it must not cache.
            MDCACHE {
                Dir_Chunk = 0;
            }
            """
        var taken = Set<UInt64>()
        let exports = shares.map { share in
            // File handles contain the number, so it must not depend on the order of the shares.
            let identity = share.directory.identity
            var number = (identity.high ^ identity.low) % 65_535 + 1
            while !taken.insert(number).inserted { number = number % 65_535 + 1 }
            return export(share, number: number)
        }
        return ([common] + exports).joined(separator: "\n")
    }

    private func export(_ share: NamedShare, number: UInt64) -> String {
        return """
            EXPORT {
                Export_Id = \(number);
                Filesystem_Id = \(share.directory.facts.cell.high >> 33).\(number);
                Path = \(share.directory.path.doubleQuoted);
                Pseudo = \(("/" + share.name).doubleQuoted);
                Protocols = 4;
                SecType = sys;
                Squash = root_squash;
                PrivilegedPort = true;
                Attr_Expiration_Time = 0;
                Access_Type = None;
                CLIENT {
                    Clients = \(clients.joined(separator: ", "));
                    Protocols = 4;
                    Access_Type = \(share.directory.isReadOnly ? "RO" : "RW");
                }
                FSAL {
                    Name = VFS;
                    # Keeps the minor device number, which changes, out of file handles.
                    fsid_type = Major64;
                }
            }
            """
    }

    func forKernel() throws(MartletError) -> String {
        try requireDurability(\.facts.servesKernel)
        // A kernel without the setting has no leases.
        if LocalFile.exists(Self.leases),
            try LocalFile.read(Self.leases).first != UInt8(ascii: "0")
        {
            throw shares[0].directory.refusal(
                "the kernel's server would grant delegations that other mounts cannot recall",
                "run `echo fs.leases-enable=0 >/etc/sysctl.d/martlet.conf; sysctl --system`, and "
                    + "restart the server")
        }
        var lines = ["# Written by `martlet share nfs --kernel`. It needs fs.leases-enable=0."]
        for directory in shares.map(\.directory) {
            // exportfs drops the escapes of an option when it stores the table.
            guard Self.escaped(directory.mount.path) == directory.mount.path else {
                throw MartletError(
                    .usage,
                    "\(directory.mount.path.shellQuoted): an export can name only a mount point of "
                        + "letters, digits and -_./; mount the cell elsewhere")
            }
            let options =
                "\(directory.isReadOnly ? "ro" : "rw"),sync,root_squash,no_subtree_check,"
                + "fsid=\(directory.identity),mountpoint=\(directory.mount.path)"
            let words = [Self.escaped(directory.path)] + clients.map { "\($0)(\(options))" }
            lines.append(words.joined(separator: " "))
        }
        return lines.joined(separator: "\n")
    }

    /// exports(5) takes any byte as three octal digits.
    private static func escaped(_ path: String) -> String {
        path.utf8.map { byte in
            let isPlain = byte < 0x80 && isalnum(Int32(byte)) != 0 || "/-_.".utf8.contains(byte)
            return isPlain
                ? String(Unicode.Scalar(byte)) : "\\\(byte >> 6)\(byte >> 3 & 7)\(byte & 7)"
        }.joined()
    }
}

extension SharedDirectory {
    /// Stays the same while file handles are valid. They depend on the directory that is mounted.
    fileprivate var identity: CellID {
        CellID(
            high: facts.cell.high &+ facts.root.rawValue &* 0x9E37_79B9,
            low: facts.cell.low &+ status.inode.rawValue)
    }
}
