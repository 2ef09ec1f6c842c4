// The client behind a server's process.

import Mount
import Testing

@Test("A line of /proc/net/tcp or tcp6 gives the peer of an established connection")
func tcpSockets() {
    func peer(_ address: String, state: String = "01") -> String? {
        let socket = TCPSocket(
            line: "   3: 0100007F:01BD \(address):C350 \(state) 0:0 0:0 0     0   0 4711 1\n")
        #expect(socket.map { $0.localPort == 445 && $0.inode == "4711" } ?? true)
        return socket?.peer
    }
    #expect(peer("0702A8C0") == "192.168.2.7")
    #expect(peer("0000000000000000FFFF00000702A8C0") == "192.168.2.7")
    #expect(peer("B80D0120000000000000000007000000") == "2001:db8::7")
    #expect(peer("00000000", state: "0A") == nil && peer("xyz") == nil)
    #expect(
        TCPSocket(line: "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when a b")
            == nil)
}
