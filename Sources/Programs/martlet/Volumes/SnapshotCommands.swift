// `martlet snapshot create|remove|hold|release|list|schedule`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import VolumeTools
import Wire

struct SnapshotCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "snapshot", abstract: "Take, compare, restore and send snapshots of volumes.",
        subcommands: [
            SnapshotCreate.self, SnapshotList.self, SnapshotRemove.self, SnapshotHold.self,
            SnapshotRelease.self, SnapshotLock.self, SnapshotUnlock.self, SnapshotSchedule.self,
            SnapshotDiff.self, SnapshotRestore.self, SnapshotSend.self, SnapshotReceive.self,
        ])
}

/// Validates the name of a snapshot, of a hold or of the directory of snapshots.
func snapshotName(_ text: String, _ what: String) throws(MartletError) -> String {
    guard VolumeSnapshot.isName(text), !text.unicodeScalars.contains(where: { $0.nameByte != nil })
    else {
        throw MartletError(
            .usage,
            "\(what) '\(text)': expected 1 to \(Limits.snapshotName) bytes of UTF-8 without '/' or "
                + "control characters, other than '.' and '..'")
    }
    return text
}

/// The arguments of a command that acts on one snapshot.
struct SnapshotArguments: ParsableArguments {
    @Argument(help: "The volume.")
    var path: String
    @Argument(help: "The name of the snapshot.")
    var name: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    /// Runs `body` with the snapshot. It returns the text to print, and the snapshot for --json.
    func act(
        _ label: String, _ use: PathArgument.Use = .existing, needs key: RequiredKey = .snapshots,
        _ body: (VolumeService, VolumeStatus) throws -> (String, VolumeSnapshot)
    ) throws {
        let path = try PathArgument(path)
        _ = try snapshotName(name, "the snapshot name")
        try cell.withVolumes(label, needs: key) { service in
            let volume = try path.volume(service, use).status
            let (text, snapshot) = try body(service, volume)
            json ? print(SnapshotReport([snapshot], of: volume), asJSON: true) : print(text)
        }
    }
}

struct SnapshotCreate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Take a snapshot of a volume.",
        discussion: """
            The snapshot contains every call that returned on any mount before this command began, \
            but no dirty pages of memory mappings. Writers pause briefly. Each directory of the \
            volume shows the snapshot under .snapshots/NAME.
            """)

    @OptionGroup var arguments: SnapshotArguments

    mutating func run() throws {
        try arguments.act("snapshot create") { service, volume in
            let snapshot = try service.takeSnapshot(arguments.name, of: volume)
            let path = volume.path.appending(volume.snapshotDirectory)
                .appending(Array(snapshot.name.utf8))
            return ("created \(path.name.shown)", snapshot)
        }
    }
}

struct SnapshotRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove a snapshot.",
        discussion: "The snapshot disappears at once. Its space is freed in the background.")

    @OptionGroup var arguments: SnapshotArguments

    mutating func run() throws {
        try arguments.act("snapshot remove", .destroying, needs: .volumes) { service, volume in
            let snapshot = try service.snapshot(arguments.name, of: volume)
            let tags = snapshot.holds.isEmpty ? "" : " (tags: \(abridged(snapshot.holds, to: 8)))"
            let lock = snapshot.lockedUntil.map { " (locked until \(Amounts.local($0)))" }
            let what = "snapshot '\(snapshot.name)'" + (lock ?? tags)
            try service.perform(.removeSnapshot(snapshot.id), what)
            return ("removed snapshot \(snapshot.name.shown)", snapshot)
        }
    }
}

struct SnapshotHold: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "hold", abstract: "Protect a snapshot from removal and from expiry.")

    @OptionGroup var arguments: SnapshotArguments
    @Option(help: "The name of the hold. A snapshot stays until all its holds are released.")
    var tag = "keep"

    mutating func run() throws {
        let tag = try snapshotName(tag, "--tag")
        try arguments.act("snapshot hold") { service, volume in
            try service.setHold(tag, on: try service.snapshot(arguments.name, of: volume), true)
            let held = try service.snapshot(arguments.name, of: volume)
            return ("snapshot \(held.name.shown) is held by \(abridged(held.holds, to: 8))", held)
        }
    }
}

struct SnapshotRelease: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "release", abstract: "Release a hold of a snapshot.")

    @OptionGroup var arguments: SnapshotArguments
    @Option(help: "The name of the hold, as shown by `martlet snapshot list`.")
    var tag = "keep"

    mutating func run() throws {
        let tag = try snapshotName(tag, "--tag")
        try arguments.act("snapshot release", .destroying) { service, volume in
            var snapshot = try service.snapshot(arguments.name, of: volume)
            var holds: String {
                snapshot.holds.isEmpty
                    ? "is not held" : "is held by \(abridged(snapshot.holds, to: 8))"
            }
            guard snapshot.holds.contains(tag) else {
                throw MartletError(
                    .notFound, "snapshot '\(snapshot.name)' has no hold '\(tag)'; it \(holds)")
            }
            try service.setHold(tag, on: snapshot, false)
            snapshot.holds.removeAll { $0 == tag }
            return ("snapshot \(snapshot.name.shown) \(holds)", snapshot)
        }
    }
}

struct SnapshotList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the snapshots of a volume, oldest first.",
        discussion: "SIZE is the sum of the file sizes in a snapshot, not the space that it takes.")

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        if MountedPath(path) != nil, try cell.choice() == nil {
            throw MartletError(
                .usage,
                "snapshot list needs a cell and its key (--cell, --key). Without them, list the "
                    + "hidden directory: ls \((path + "/.snapshots").shellQuoted)")
        }
        let path = try PathArgument(path)
        try cell.withVolumes("snapshot list", needs: .snapshots) { service in
            let volume = try path.volume(service).status
            print(SnapshotReport(try service.snapshots(of: volume), of: volume), asJSON: json)
            for outer in try service.chain(of: volume.volume.parent)
            where outer.snapshots > 0 && !json {
                Warnings.report(
                    "the snapshots of the enclosing volume include this one: martlet snapshot list "
                        + outer.path.name.shellQuoted)
            }
        }
    }
}

struct SnapshotSchedule: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "schedule", abstract: "Take snapshots every hour, day, week or month.",
        discussion: """
            The masters take the snapshots and keep the given number of each kind. Held and locked \
            snapshots do not expire. After a number is lowered, also to 0, the surplus expires at \
            the end of the period. A mirror takes no snapshots: its schedule expires and locks \
            those that it receives. Without options, the command shows the schedule.

            With --nested, each volume directly in this one takes the snapshots as its own, so \
            that they go when that volume is destroyed. This includes later volumes, but no \
            volume with a different schedule. The volume itself then takes them only while it has \
            data outside those volumes.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Option(help: "The number of hourly snapshots to keep; 0 takes none.")
    var hourly: UInt16?
    @Option(help: "The number of daily snapshots to keep; 0 takes none.")
    var daily: UInt16?
    @Option(help: "The number of weekly snapshots to keep; 0 takes none.")
    var weekly: UInt16?
    @Option(help: "The number of monthly snapshots to keep; 0 takes none.")
    var monthly: UInt16?
    @Option(help: "Lock each new snapshot for this long, such as 14d, or `none`.")
    var lock: String?
    @Flag(inversion: .prefixedNo, help: "Let each nested volume take the snapshots as its own.")
    var nested: Bool?
    @Option(help: "The age of a mirror above which health warns, or `none`. Default: 2d.")
    var maxAge: String?
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let path = try PathArgument(path)
        let age = try maxAge.map { $0 == "none" ? 0 : try Amounts.seconds($0, of: "--max-age") }
        let counts = Array(zip(VolumeSnapshot.Kind.scheduled, [hourly, daily, weekly, monthly]))
        let locked = try lock.map { $0 == "none" ? 0 : try Amounts.seconds($0, of: "--lock") }
        try cell.withVolumes("snapshot schedule", needs: lock == nil ? .volumes : .admin) {
            service in
            // Only the volume's present schedule tells whether the new one destroys snapshots.
            let direct = Result { try path.volume(service, .destroying) }
            let status = try ((try? direct.get()) ?? path.volume(service)).status
            if let locked, locked > status.volume.lockSeconds { try service.checkLock(locked) }
            var (volume, isLowered) = (status.volume, false)
            for case (let kind, let count?) in counts {
                isLowered = isLowered || count < volume.schedule.kept[kind] || volume.mirror != nil
                volume.schedule.kept[kind] = count
            }
            if isLowered { _ = try direct.get() }
            if let age { volume.schedule.maxAgeSeconds = age }
            volume.lockSeconds = locked ?? volume.lockSeconds
            try Self.checkLimit(of: volume)
            // This goes first, or the volume would at once take a snapshot of all nested ones.
            if let nested, nested != volume.schedulesNested {
                try service.perform(.scheduleNested(volume.id, nested), status.path.name)
            }
            if volume != status.volume {
                let changed = volume.lockSeconds == status.volume.lockSeconds ? nil : locked
                try service.perform(
                    .schedule(volume.id, volume.schedule, lockSeconds: changed), status.path.name)
            }
            let changed = try service.status(of: volume.id) ?? status
            try announceExpiry(in: changed, service)
            let inner =
                changed.volume.schedulesNested && !json
                ? try service.list().volumes.filter { $0.volume.parent == volume.id } : []
            announceOwnData(in: changed, beside: inner)
            print(try VolumeReport(service, [changed] + inner), asJSON: json)
        }
    }

    private func announceOwnData(in status: VolumeStatus, beside inner: [VolumeStatus]) {
        let own = inner.reduce(status.used) { $0 - $1.used }.bytes
        guard status.volume.schedulesNested, !json, own > 0 else { return }
        Warnings.report(
            "\(status.path.name) has \(Amounts.human(own)) outside its nested volumes, so it takes "
                + "the snapshots too, and they include those volumes. To avoid that, make each of "
                + "its directories a volume (martlet volume create), and move other files away")
    }

    private static func checkLimit(of volume: Volume) throws(MartletError) {
        guard !volume.isScheduleWithinLimit else { return }
        let count = volume.schedule.mostSnapshots(lockedFor: volume.lockSeconds)
        let cause = ", but its locks would keep \(count): shorten --lock, or take fewer kinds"
        throw MartletError(
            .usage,
            "a schedule can keep at most \(Limits.snapshots - 1) snapshots in all"
                + (volume.schedule.isWithinLimit ? cause : ""))
    }

    private func announceExpiry(in status: VolumeStatus, _ service: VolumeService) throws {
        if lock != nil, status.volume.lockSeconds > 0, status.volume.mirror == nil,
            status.volume.schedule.mostSnapshots(lockedFor: 0) == 0
        {
            Warnings.report(
                "the schedule takes no snapshots, so it locks only those that a mirror receives; "
                    + "for any other volume, add --daily 14")
        }
        let snapshots = try service.snapshots(of: status).filter(\.isRemovable)
        for kind in VolumeSnapshot.Kind.scheduled
        where status.volume.supplement.isRetiring[kind]
            && snapshots.contains(where: { $0.kind == kind })
        {
            Warnings.report(
                "the \(kind) snapshots expire at \(Amounts.local(status.volume.dueTimes[kind])); "
                    + "martlet snapshot hold keeps one")
        }
    }
}
