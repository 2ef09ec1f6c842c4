// `martlet snapshot lock|unlock`.

import ArgumentParser
import Base
import Client
import ClientAdmin
import MartletAdmin
import MartletKit
import Transport
import VolumeTools
import Wire

struct SnapshotLock: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "lock", abstract: "Keep a snapshot for a time, against any client key.",
        discussion: """
            A locked snapshot cannot be removed, and does not expire. A lock can be extended, but \
            not shortened. `martlet snapshot schedule --lock` locks scheduled snapshots.
            """)

    @OptionGroup var arguments: SnapshotArguments
    @Option(
        name: .customLong("for"),
        help: .init("The duration from now, such as 12h or 90d.", valueName: "time"))
    var time: String

    mutating func run() throws {
        let seconds = try Amounts.seconds(time, of: "--for")
        guard seconds > 0 else { throw MartletError(.usage, "--for must be greater than 0") }
        try arguments.act("snapshot lock", needs: .admin) { service, volume in
            try service.checkLock(seconds)
            let old = try service.snapshot(arguments.name, of: volume)
            try service.perform(.lockSnapshot(old.id, seconds: seconds), "snapshot '\(old.name)'")
            let new = try service.snapshot(arguments.name, of: volume)
            let until = try new.lockedUntil ?? service.fileSystem.admin.now()
            if let before = old.lockedUntil, until - before < .milliseconds(100) {
                Warnings.report("the snapshot has a longer lock, which cannot be shortened")
            }
            return ("snapshot \(new.name.shown) is locked until \(Amounts.local(until))", new)
        }
    }
}

struct SnapshotUnlock: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "unlock", abstract: "Lift a mistaken lock.",
        discussion: "The command needs the cell's key, and runs only on the host of a master.")

    @OptionGroup var arguments: SnapshotArguments

    mutating func run() throws {
        try arguments.act("snapshot unlock", .destroying, needs: .cell) { service, volume in
            var snapshot = try service.snapshot(arguments.name, of: volume)
            let masters = try attempt("masters") { () throws(FileError) in
                try service.fileSystem.admin.masters().members.map(\.address)
            }
            guard masters.contains(where: \.isOnThisHost) else {
                throw MartletError(
                    .denied,
                    "a lock can be lifted only on the host of a master: "
                        + masters.map(\.network).joined(separator: ", "))
            }
            guard snapshot.lockedUntil.take() != nil else {
                return ("snapshot \(snapshot.name.shown) has no lock", snapshot)
            }
            try service.perform(.unlockSnapshot(snapshot.id), "snapshot '\(snapshot.name)'")
            return ("the lock of snapshot \(snapshot.name.shown) is lifted", snapshot)
        }
    }
}

extension VolumeService {
    /// Explains why the masters would refuse a lock of this duration.
    func checkLock(_ seconds: UInt32) throws(MartletError) {
        guard fileSystem.ownKey != nil, seconds > Limits.administratorLock else { return }
        throw MartletError(
            .denied,
            "a lock of more than \(Limits.administratorLock / 86_400) days needs the cell's key")
    }
}
