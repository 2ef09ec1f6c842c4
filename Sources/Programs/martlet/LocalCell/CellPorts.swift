// Reassigns the ports of an existing cell that other processes have taken since its last run.

import Base
import ClientSessions
import Glibc
import MartletKit
import Wire

enum CellPorts {
    /// Gives new addresses to stopped members whose ports are taken. Servers learn the addresses
    /// from each other, and clients read them from cell.json.
    static func settle(
        _ description: inout CellDescription, in folder: CellFolder
    ) throws(MartletError) {
        func isTaken(_ member: Member, _ count: Int) -> Bool {
            guard member.address.hasPrefix("127.0.0.1:"),
                Daemon(folder: folder, name: member.name).process == nil,
                let port = member.port
            else { return false }
            return !(port..<port + count).allSatisfy { FreePorts.isFree($0, isReused: true) }
        }
        let masters = description.masters.indices.filter { isTaken(description.masters[$0], 1) }
        let disks = description.disks
        let servers = description.chunkServers.indices.filter {
            isTaken(description.chunkServers[$0], disks)
        }
        guard !masters.isEmpty || !servers.isEmpty else { return }
        let target = try folder.target()
        for index in masters { try checkStranger(description.masters[index], target, folder) }
        var ports = try FreePorts(
            count: masters.count + servers.count * disks, except: description.s3Port)
        for index in masters { description.masters[index].address = ports.next() }
        for index in servers { description.chunkServers[index].address = ports.next(disks) }
        try folder.write(description)
    }

    /// Fails if a master of the same cell answers at the member's address. The folder is then a
    /// copy of a running cell, and its servers would be mistaken for the original ones.
    private static func checkStranger(
        _ member: Member, _ cell: CellTarget, _ folder: CellFolder
    ) throws(MartletError) {
        let there = MasterTarget(
            id: MasterID(rawValue: UInt16(member.id)),
            address: PeerAddress(network: member.address, socket: "", machine: ""))
        guard (try? there.ask(cell.cell, cell.keys)) != nil else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "\(folder.path) is a copy of a cell that is running on this machine "
                + "(\(member.name) answers at \(member.address)): stop that cell first, or use it "
                + "instead. If you started that master by hand, stop it first")
    }
}
