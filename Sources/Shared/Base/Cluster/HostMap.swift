// Groups chunk servers into the hosts that bound the shards of a stripe (E8).

extension PeerAddress {
    private var hostName: String {
        let text = network
        return String(text[..<(text.lastIndex(of: ":") ?? text.endIndex)])
    }

    /// The boot ID alone would count a stopped server as another host after a reboot.
    package func sharesHost(with other: PeerAddress) -> Bool {
        hostKeys.contains(where: other.hostKeys.contains)
    }

    fileprivate var hostKeys: [String] {
        ["name " + hostName] + (machine.isEmpty ? [] : ["boot " + machine])
    }
}

package struct HostMap: Sendable {
    private var hosts: [ServerID: Int] = [:]
    /// The number of disks of each host.
    package private(set) var diskCounts: [Int] = []

    /// Disks share a host if they have the same process, boot ID or host name, also through a third
    /// disk. With `countsServers`, only the process counts.
    package init(_ servers: [(id: ServerID, address: PeerAddress)], countsServers: Bool) {
        var parents = Array(servers.indices)
        func root(_ index: Int) -> Int {
            var index = index
            while parents[index] != index { index = parents[index] }
            return index
        }
        var firsts: [String: Int] = [:]
        for (index, server) in servers.enumerated() {
            let keys =
                ["process \(server.id.unit)"] + (countsServers ? [] : server.address.hostKeys)
            for key in keys {
                if let first = firsts[key] {
                    parents[root(index)] = root(first)
                } else {
                    firsts[key] = index
                }
            }
        }
        var numbers: [Int: Int] = [:]
        for (index, server) in servers.enumerated() where hosts[server.id] == nil {
            let number = numbers[root(index)] ?? diskCounts.count
            if numbers.updateValue(number, forKey: root(index)) == nil { diskCounts.append(0) }
            diskCounts[number] += 1
            hosts[server.id] = number
        }
    }

    /// An index into `diskCounts`.
    package func host(of server: ServerID) -> Int? { hosts[server] }

    /// The number of each host's rack. A host has 0 if none of these servers names its rack.
    package func racks(of servers: [(id: ServerID, rack: String)]) -> [UInt32] {
        var (racks, numbers) = (diskCounts.map { _ in UInt32(0) }, ["": UInt32(0)])
        for (id, name) in servers {
            guard let host = hosts[id] else { continue }
            racks[host] = numbers[name] ?? UInt32(numbers.count)
            numbers[name] = racks[host]
        }
        return racks
    }
}
