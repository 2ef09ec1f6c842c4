// The part of the scenario "accounts" in which mounts and a command fill the quotas of owners.
//
//  check      what holds
//  alone      one client fills a quota and does not exceed it, also under faults (Q3)
//  together   several clients exceed it by no more than the room that the others had (Q3)
//  accepted   a write that has returned is never lost to a quota
//  others     an owner at its limit stops nobody else
//  freed      a removal makes room at once
//  refused    creations, truncations and changes of owners are held to the quota too (Q2)

import Base
import Client
import ClientData
import ClientSessions
import MasterState

extension AccountsScenario {
    private static let piece = 7_000
    private static let limit = UInt64(40 * piece)
    private static let owner: UInt32 = 7

    func limitOwners() {
        let kind = FileOwner.Kind.allCases[random.below(2)]
        let limited = random.chance(1, of: 2) ? FileOwner(kind, Self.owner) : .each(kind)
        let racers = [[writer], [admin!], [writer, observer], [writer, observer, admin!]][
            random.below(4)]
        for program in racers {
            perform(program) { [self] _ in
                directories.append(try program.makeDirectory(directories.count, in: root))
                // The quota must reach a client that already has a write lease.
                try program.put(0, in: directories[directories.count - 1])
            }
        }
        guard world.failure == nil else { return }
        perform(admin) { [self] _ in
            try submit(.limitOwner(volume, limited, OwnerQuota(bytes: Self.limit, files: 60)))
        }
        fill(by: racers)
        perform(admin) { [self] _ in
            let used = try usage()[FileOwner(kind, Self.owner)]?.bytes ?? 0
            expect(
                used == accepted, "accepted", "\(accepted) bytes were accepted, and \(used) count")
            expect(
                (Self.limit...Self.limit * UInt64(racers.count)).contains(used),
                racers.count == 1 ? "alone" : "together", "\(used) of \(Self.limit) bytes")
            reached.insert(racers.count == 1 ? "quota-alone" : "quota-together")
        }
        perform(racers[0]) { [self] program in
            try checkRefusals(by: program, in: directories[0], isAlone: racers.count == 1)
        }
    }

    private func create(
        _ number: Int, in directory: InodeID, for owner: UInt32, by program: Program
    )
        throws -> OpenFile
    {
        try program.files.create(
            directory, Program.name(number), mode: 0o644, user: owner, group: owner,
            exclusive: true,
            options: OpenOptions(write: true)
        ).0
    }

    /// Writes a new file of up to `pieces` pieces. Returns the bytes that were accepted.
    private func put(
        _ number: Int, pieces: Int, in directory: InodeID, for owner: UInt32 = owner,
        by program: Program
    ) throws -> Int {
        let file = try create(number, in: directory, for: owner, by: program)
        defer { program.files.release(file) }
        var done = 0
        do {
            while done < pieces * Self.piece {
                try program.write(Program.content(done, length: Self.piece), to: file, at: done)
                done += Self.piece
                program.pause([100, 5_000, 100_000][program.random.below(3)])
            }
        } catch FileError.quota {}
        try program.files.close(file, by: 0)
        return done
    }

    private func fill(by racers: [Program]) {
        for (program, directory) in zip(racers, directories) {
            start(program) { [self] program in
                for number in 1...11 {
                    let done = try put(number, pieces: 4, in: directory, by: program)
                    accepted += UInt64(done)
                    if done == 0 { break }
                }
                try program.files.syncAll()
            }
        }
        beginFaults(for: .seconds(2))
        wait(.seconds(2))
        chaos?.calm()
        for program in racers { finish(program) }
    }

    private func checkRefusals(by program: Program, in directory: InodeID, isAlone: Bool) throws {
        func isRefused(_ body: () throws -> Void) throws -> Bool {
            do { try body() } catch FileError.quota { return true }
            return false
        }
        let other = try put(20, pieces: 2, in: directory, for: 8, by: program)
        expect(other == 2 * Self.piece, "others", "only \(other) bytes were accepted")
        var owners = AttributeChanges()
        (owners.user, owners.group) = (Self.owner, Self.owner)
        let file = try program.files.lookup(directory, Program.name(20)).inode
        expect(
            try isRefused { _ = try program.files.setAttributes(file, owners, size: nil) },
            "refused", "a file was given to an owner without room")
        let own = try program.files.lookup(directory, Program.name(1))
        expect(
            try isRefused { try program.resize(own.inode, to: Int(own.size) + 1) }, "refused",
            "a truncation has extended a file")
        guard isAlone else { return }
        let round = metadata?.leader.round
        try program.files.unlink(directory, Program.name(1))
        let again = try put(21, pieces: 9, in: directory, by: program)
        // The clock of another leader can be so far ahead that the removal is no longer recent.
        guard metadata?.leader.round == round else { return }
        expect(again == own.size, "freed", "\(again) bytes fit after the removal of \(own.size)")
        let isFull = try isRefused {
            for number in 100..<200 {
                program.files.release(
                    try create(number, in: directory, for: Self.owner, by: program))
            }
        }
        let count = try program.list(directory).count { $0.attributes?.user == Self.owner }
        expect(isFull && count == 60, "refused", "the owner has \(count) files")
    }
}
