// Finds and probes loopback ports.

import Glibc
import MartletKit

/// Consecutive free loopback ports below the ephemeral range.
struct FreePorts {
    private var ports: [Int] = []

    init(count: Int, except reserved: Int?) throws(MartletError) {
        var candidate = Int.random(in: 10_000..<25_000)
        var tries = 0
        while ports.count < count {
            ports = candidate != reserved && Self.isFree(candidate) ? ports + [candidate] : []
            candidate += 1
            tries += 1
            if tries > 7_000 { throw MartletError(.failed, "no free ports on 127.0.0.1") }
        }
    }

    /// Allocates `count` consecutive ports, and returns the address of the first.
    mutating func next(_ count: Int = 1) -> String {
        defer { ports.removeFirst(count) }
        return "127.0.0.1:\(ports[0])"
    }

    /// With `isReused`, a port whose connections are in TIME_WAIT counts as free.
    static func isFree(_ port: Int, isReused: Bool = false) -> Bool {
        succeeds(bind, on: port, isReused: isReused)
    }

    static func isListening(_ port: Int) -> Bool { succeeds(connect, on: port, isReused: true) }

    private static func succeeds(
        _ call: (Int32, UnsafePointer<sockaddr>?, socklen_t) -> Int32, on port: Int, isReused: Bool
    ) -> Bool {
        let socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        guard socket >= 0 else { return false }
        defer { close(socket) }
        var flag: Int32 = isReused ? 1 : 0
        setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &flag, 4)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(UInt16(port).bigEndian)
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        return withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                call(socket, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
            }
        }
    }
}
