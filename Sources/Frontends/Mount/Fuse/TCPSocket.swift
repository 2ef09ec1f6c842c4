// Finds the client that a process serves over TCP, in the tables of proc_net(5).

import Glibc

/// An established connection.
package struct TCPSocket: Equatable {
    package let localPort: UInt16
    package let peer: String
    package let inode: String

    /// Parses a line of /proc/net/tcp or tcp6. An address is a series of words in the host's order.
    package init?(line: String) {
        let fields = line.split(separator: " ")
        guard fields.count > 9, fields[3] == "01",
            let port = fields[1].split(separator: ":").last.flatMap({ UInt16($0, radix: 16) })
        else { return nil }
        let digits = fields[2].prefix { $0 != ":" }
        var words = stride(from: 0, to: digits.count, by: 8).compactMap {
            UInt32(digits.dropFirst($0).prefix(8), radix: 16)
        }
        if words.starts(with: [0, 0, UInt32(0xFFFF).bigEndian]) { words.removeFirst(3) }
        var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
        guard words.count == 1 || words.count == 4,
            inet_ntop(words.count == 1 ? AF_INET : AF_INET6, words, &text, socklen_t(text.count))
                != nil
        else { return nil }
        (localPort, inode) = (port, String(fields[9]))
        peer = String(decoding: text.prefix { $0 != 0 }.map(UInt8.init), as: UTF8.self)
    }

    /// The peer of the connection with the lowest local port, because the ports of outgoing
    /// connections are high. Nil if there is none, or if the process is not visible.
    package static func client(of process: pid_t) -> String? {
        let own = descriptors(of: process)
        var found: [TCPSocket] = []
        for table in ["tcp", "tcp6"] {
            guard let file = fopen("/proc/\(process)/net/\(table)", "re") else { continue }
            defer { fclose(file) }
            var line = [CChar](repeating: 0, count: 512)
            while let text = fgets(&line, Int32(line.count), file).map({ _ in
                line.withUnsafeBufferPointer { String(cString: $0.baseAddress!) }
            }) {
                if let socket = TCPSocket(line: text), own.contains("socket:[\(socket.inode)]") {
                    found.append(socket)
                }
            }
        }
        return found.min { $0.localPort < $1.localPort }?.peer
    }

    /// The targets of the links in /proc/PID/fd, cut to the length of a socket's.
    private static func descriptors(of process: pid_t) -> Set<String> {
        guard let directory = opendir("/proc/\(process)/fd") else { return [] }
        defer { closedir(directory) }
        var (targets, target) = (Set<String>(), [UInt8](repeating: 0, count: 32))
        while let entry = readdir(directory) {
            let count = withUnsafeBytes(of: entry.pointee.d_name) { name in
                target.withUnsafeMutableBytes { room in
                    readlinkat(
                        dirfd(directory), name.assumingMemoryBound(to: CChar.self).baseAddress!,
                        room.assumingMemoryBound(to: CChar.self).baseAddress!, room.count)
                }
            }
            if count > 0 { targets.insert(String(decoding: target[..<count], as: UTF8.self)) }
        }
        return targets
    }
}
