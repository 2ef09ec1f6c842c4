// Changes the masters of a cell. In a local cell, also updates the processes and cell.json.

import Base
import Client
import ClientSessions
import MartletAdmin
import MartletKit
import Node
import Platform
import Transport
import Wire

struct MasterChange {
    let masters: MasterMembership
    private let admin: Admin
    private let target: CellTarget
    private let folder: CellFolder?
    private let what: String
    private let deadline: Instant

    init(_ options: CellOptions, _ what: String) throws(MartletError) {
        target = try options.target()
        folder = try options.folder()
        try folder?.lock()
        let client = ClientOptions(label: "martlet \(what)", deadline: options.interval)
        admin = Admin(try CellOptions.connect(to: target, client), of: target)
        self.what = what
        deadline = BootClock.now() + options.interval
        masters = MasterMembership(admin, what, until: deadline)
    }
    func end() { admin.close() }

    /// Whether cell.json names a master that the cell does not know any more.
    func isLeftOver(_ id: MasterID) -> Bool {
        guard let masters = try? folder?.description().masters,
            masters.contains(where: { $0.id == Int(id.rawValue) }),
            let status = try? admin.status()
        else { return false }
        return !status.masters.contains { $0.id == id }
    }

    /// Adds a master. Unless detached, waits until it votes.
    func add(
        _ new: String?, replacing old: MasterID?, _ wait: WaitOptions
    ) throws(MartletError) -> MasterID {
        let starter = try new == nil ? start() : nil
        do throws(MartletError) {
            let wanted = try new.map { (text) throws(MartletError) in
                let found = try masterAddresses(text)
                guard found.count == 1, let first = found.first else {
                    throw MartletError(.usage, "specify exactly one new master, not '\(text)'")
                }
                return MasterTarget(id: first.id, address: first.address)
            }
            guard let newcomer = wanted ?? starter?.target, let id = newcomer.id else {
                throw MartletError(.usage, "specify the new master as ID=HOST:PORT")
            }
            if starter == nil { try masters.checkNew(newcomer, id) }
            try masters.add(id, at: newcomer.address, replacing: old)
            try starter?.keep()
            try masters.awaitMembership(of: id)
            guard !wait.detach else { return id }
            try Waiting.until(patience: wait.patience, what, shownBy: "martlet master list") {
                () throws(MartletError) in
                try masters.progress(of: id)
            }
            return id
        } catch {
            starter?.undo()
            throw error
        }
    }

    // MARK: A cell on this machine

    /// A master that was started here for the cell, and is not in cell.json yet.
    struct Started {
        let folder: CellFolder
        let description: CellDescription
        let member: Member
        var target: MasterTarget {
            MasterTarget(
                id: MasterID(rawValue: UInt16(member.id)), address: folder.address(of: member))
        }
        func keep() throws(MartletError) {
            var new = description
            new.masters.append(member)
            try folder.write(new)
        }
        func undo() {
            let isKept = (try? folder.description())?.masters.contains { $0.id == member.id }
            if isKept == true { return }
            _ = Daemon(folder: folder, name: member.name).stop(patience: .seconds(5))
        }
    }

    private func start() throws(MartletError) -> Started {
        guard let folder else {
            throw MartletError(
                .usage, "start the new master with --join, and specify it as ID=HOST:PORT")
        }
        let description = try folder.description()
        var ports = try FreePorts(count: 1, except: description.s3Port)
        var id =
            1
            + max(
                description.masters.map(\.id).max() ?? 0,
                Int(try masters.status().masters.map(\.id.rawValue).max() ?? 0))
        // The directory and the ID of a removed master are not reused.
        while LocalFile.exists(folder.folder(of: "master-\(id)")) { id += 1 }
        let member = Member(
            id: id, name: "master-\(id)", address: ports.next(), hasJoined: true)
        var starter = CellStarter(folder: folder, description: description, end: deadline)
        try starter.startMaster(member)
        let started = Started(folder: folder, description: description, member: member)
        while true {
            if (try? started.target.ask(target.cell, target.keys)) != nil { return started }
            do throws(MartletError) {
                try masters.pause("\(member.name) does not answer")
            } catch {
                starter.undo()
                throw error
            }
        }
    }

    /// Stops the process of a removed master, and drops it from cell.json.
    func forget(_ id: MasterID) throws(MartletError) {
        guard let folder else { return }
        var description = try folder.description()
        guard let member = description.masters.first(where: { $0.id == Int(id.rawValue) }) else {
            return
        }
        description.masters.removeAll { $0.id == member.id }
        try folder.write(description)
        _ = Daemon(folder: folder, name: member.name).stop(patience: .seconds(5))
    }
}
