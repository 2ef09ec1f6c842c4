// The health of a cell: findings with stable codes, their causes, and what to do next.

package import Base
import ClientSessions
package import MartletKit
import Placement
import Platform
import Transport
package import Wire

package struct HealthReport: PlainReport {
    /// The raw values are the exit codes of monitoring plugins.
    package enum Level: Int32 {
        case ok = 0
        case warning, critical, unknown
    }

    /// A finding with its texts.
    private struct Line {
        var code: HealthFinding.Code
        var severity: HealthFinding.Severity
        var cause: String
        var next: String
        var subjects: [String]
        var files: [JSON] = []
        var disks: [(subject: String, label: DiskLabel)] = []

        /// A message also names the disks of a server that is down, because a server stops when
        /// its last disk fails.
        var text: String {
            "\(severity.rawValue) \(code.rawValue): \(cause)"
                + (code == .serverDown ? "" : DiskLines.text(finding.disks)) + "\n  next: \(next)"
        }
        /// Repairs change the affected sets and groups all the time, which is no worsening.
        var finding: Observation.Finding {
            let lasting = subjects.filter { !$0.hasPrefix("set ") && !$0.hasPrefix("group ") }
            var finding = Observation.Finding(
                code: code.rawValue, isCritical: severity == .critical, subjects: lasting,
                cause: cause, next: next)
            finding.disks = disks.map { ($0.subject, $0.label.text) }
            return finding
        }
        var json: JSON {
            JSON([
                "id": code.rawValue, "severity": severity.rawValue, "cause": cause, "next": next,
                "subjects": subjects, "files": files,
                "disks": disks.map { JSON(["name": $0.subject]) + $0.label.json },
            ])
        }
    }

    /// The findings for which an operator may have to pull a disk.
    private static let diskCodes: [HealthFinding.Code] = [
        .serverDown, .diskFailed, .diskOutdated, .diskSlow, .diskWorn, .damagedRecords,
    ]

    package let level: Level
    /// Why the level is `unknown`.
    package private(set) var failure: String?
    private var lines: [Line] = []
    private var redundancy: RedundancyReport?
    private var muted: [String] = []
    private var notes: [String] = []
    private var olderReleases: [JSON] = []
    private var lostFiles = 0

    /// Without `withPaths`, damaged files are named by inode, which avoids a walk of the tree.
    package init(_ admin: Admin, withPaths: Bool) throws(MartletError) {
        var overview = try admin.overview(with: [])
        overview.archive = try admin.archiveStatus()
        if case .grayFaults(let gray) = try admin.reply(to: .grayFaults) { overview.gray = gray }
        if case .space(let space) = try admin.reply(to: .space) { overview.space = space }
        overview.hosts = try admin.hosts(of: overview)
        overview.owners = try CrowdedOwners(admin)
        overview.notifications = try admin.notifications() ?? NotifyFacts()
        overview.labels = try admin.labels(of: overview.suspectServers)
        overview.otherFiles = overview.findOtherFiles(in: admin.target)
        overview.listening = overview.findListeners()
        try self.init(
            overview, admin, try DamagedFile.all(overview, admin, withPaths: withPaths),
            try LostFiles(admin), Self.shortMasters(overview.status, admin.target))
        guard !overview.notifications.declined.contains(.keyCopy) else { return }
        if let note = try admin.encryption()?.note { notes.append(note) }
    }

    /// Judges a cell without damaged records.
    package init(
        _ overview: CellOverview, _ source: some SetSource, losses: LostFiles = LostFiles()
    ) throws(MartletError) {
        try self.init(overview, source, [], losses, [])
    }

    private init(
        _ overview: CellOverview, _ source: some SetSource, _ files: [DamagedFile],
        _ losses: LostFiles, _ shortMasters: [MasterID]
    ) throws(MartletError) {
        var facts = overview.healthFacts(try overview.setFaults(from: source))
        facts.shortMasters = shortMasters
        facts.lostFiles = losses.count
        let findings = CellHealth.findings(facts)
        // The texts describe the first set of each finding, and count the sets of lost disks.
        let lostDisks = facts.lost.filter { overview.setCount(on: $0) > 0 }
        let overview = try overview.loading(
            .named(findings.compactMap(\.sets.first) + overview.storage.foreign.prefix(1))
                + lostDisks.map { .disk($0) }, from: source)
        let words = HealthText(
            overview: overview, losses: losses)
        let mutes = overview.facts.muted.filter { $0.until > overview.facts.time }
        let affected: [HealthFinding.Code: [JSON]] = [
            .dataLost: losses.failing.flatMap(\.json),
            .damagedRecords: files.map { $0.json(losses) },
            .shardsMissing: losses.waiting.map { JSON(["id": $0.name, "path": $0.name]) },
        ]
        let lines = findings.filter { finding in
            !mutes.contains { $0.code == finding.code.rawValue }
        }.map { finding in
            let subjects = words.subjects(finding)
            let others = overview.otherFilesText(for: finding)
            let blocksReads =
                finding.code == .shardsMissing && !losses.waiting.isEmpty && !facts.isLeaderNew
            return Line(
                code: finding.code,
                severity: blocksReads ? .critical : overview.severity(of: finding),
                cause: words.cause(finding, subjects: subjects) + others.cause,
                next: others.next + overview.space.remedies(for: finding.code)
                    + words.next(finding),
                subjects: subjects,
                files: affected[finding.code] ?? [],
                disks: Self.diskCodes.contains(finding.code) ? overview.labels(of: subjects) : [])
        }
        let isCritical = lines.contains { $0.severity == .critical }
        level =
            isCritical ? .critical : lines.allSatisfy { $0.severity == .notice } ? .ok : .warning
        (self.lines, lostFiles) = (lines, losses.count)
        muted = mutes.map(\.code)
        olderReleases = overview.olderReleases
        redundancy = RedundancyReport(overview)
        notes = [
            overview.operations.pausedPlan, overview.maintenanceNote, losses.progress,
            overview.space.note, overview.upgradeNote, overview.scrubNote,
        ].compactMap {
            $0
        }
        notes += mutes.map { mute in
            let isFound = findings.contains { $0.code.rawValue == mute.code }
            let left = Amounts.duration(UInt64((mute.until - overview.facts.time).wholeSeconds))
            return "muted         \(mute.code) for \(left) more"
                + (isFound ? ": currently present" : ": currently absent")
        }
    }

    /// The report for a check that failed. A cell that does not answer has no quorum.
    package init(failure error: MartletError) {
        guard error.status == .unreachable || error.status == .timedOut else {
            level = .unknown
            failure = error.message
            return
        }
        level = .critical
        lines = [
            Line(
                code: .noQuorum, severity: .critical, cause: error.message,
                next: error.quorumRemedy ?? QuorumDiagnosis([], asked: 1).remedy,
                subjects: [])
        ]
    }

    /// The masters without space for two more log segments. Only each master knows its own space.
    private static func shortMasters(_ status: CellStatus, _ target: CellTarget) -> [MasterID] {
        let up = status.masters.filter(\.isUp)
        let free = inParallel(up, threads: up.count) { master in
            let known = MasterTarget(id: master.id, address: master.address)
            return (try? known.ask(target.cell, target.keys))?.free ?? .max
        }
        return zip(up, free).filter { $0.1 < 2 * UInt64(Limits.segment) }.map(\.0.id)
    }

    /// The time between two periodic checks. A check takes longer in a large cell.
    package static func pause(after duration: Interval) -> Interval {
        min(max(duration * 20, .seconds(5)), .seconds(15))
    }

    package var observation: Observation {
        var observation = Observation(
            lines.filter { $0.severity != .notice }.map { line in
                var finding = line.finding
                if line.code == .dataLost { finding.amount = lostFiles }
                return finding
            })
        observation.notices = lines.filter { $0.severity == .notice }.map(\.finding)
        (observation.muted, observation.notes) = (muted, closingLines)
        return observation
    }

    private var closingLines: [String] {
        (redundancy.map { ["redundancy: \($0.text)"] } ?? []) + notes
    }

    /// Monitoring systems show the first line.
    package var text: String {
        let faults = lines.filter { $0.severity != .notice }.map(\.code.rawValue)
        let summary = failure ?? faults.joined(separator: ", ")
        var text = ["MARTLET \("\(level)".uppercased())" + (summary.isEmpty ? "" : ": " + summary)]
        text += lines.map(\.text)
        return (text + closingLines).joined(separator: "\n")
    }

    package var json: JSON {
        JSON([
            "schema": 1, "health": "\(level)".uppercased(), "exit": Int(level.rawValue),
            "redundancy": redundancy?.json, "findings": lines.map(\.json), "muted": muted,
            "older_releases": olderReleases,
        ])
    }

    /// The `martlet_health` metric of each code: 0 if absent, 2 if critical, and otherwise 1.
    package var metrics: [Measure] {
        let codes = level == .unknown ? [] : HealthFinding.Code.allCases
        return codes.map { code in
            let found = lines.filter { $0.code == code }
            let isCritical = found.contains { $0.severity == .critical }
            let value: UInt64 = isCritical ? 2 : found.isEmpty ? 0 : 1
            return Measure(.health, value, MeasureLabel("code", code.rawValue))
        } + [Measure(.health, level == .unknown ? 1 : 0, MeasureLabel("code", "UNKNOWN"))]
    }

    /// Validates a health code from the command line.
    package static func code(_ text: String) throws(MartletError) -> String {
        let codes = HealthFinding.Code.allCases.map(\.rawValue)
        guard codes.contains(text) else {
            throw MartletError(
                .usage,
                "there is no health code '\(text)'.\(NearestName.hint(for: text, of: codes))")
        }
        return text
    }
}

extension CellOverview {
    /// A pause outlasts restarts, and no scrub finds damage meanwhile.
    fileprivate var scrubNote: String? {
        let paused = status.servers.filter {
            $0.disks.contains(where: \.scrub.progress.order.isPaused)
        }
        guard !paused.isEmpty else { return nil }
        return "scrub         paused on " + abridged(paused.map(\.name))
    }

    /// The input of the health rules.
    fileprivate func healthFacts(_ faults: [SetFault]) -> HealthFacts {
        let patience = HealthFacts.graceSeconds
        var facts = HealthFacts(
            goal: Redundancy(stored: status.goal),
            masters: status.masters.map {
                HealthFacts.Master(id: $0.id, isUp: $0.isUp, hasRot: $0.hasRot || $0.isStranger)
            },
            view: view,
            scrubbed: status.servers.flatMap(\.disks).map {
                HealthFacts.Scrubbed(
                    disk: $0.disk, damaged: $0.scrub.damaged, disputed: $0.scrub.disputed,
                    everDamaged: $0.scrub.everDamaged)
            },
            refused: status.servers.filter(\.isRefused).map(\.id),
            lost: status.servers.flatMap(\.lost),
            sets: faults.map {
                HealthFacts.FaultySet(
                    id: $0.set, conditions: SetConditions(rawValue: $0.conditions),
                    repairWait: $0.repairWait)
            }, unknown: operations.unknownSets)
        facts.sets += Set(storage.crowded + storage.foreign).map {
            HealthFacts.FaultySet(id: $0, conditions: .misplaced)
        }
        facts.sets.sort { $0.id < $1.id }
        facts.refusing = status.servers.filter(\.isUp).flatMap(\.disks).filter(\.refusesData)
            .map(\.disk)
        facts.crowdedOut = Set(otherFiles.keys)
        let down = status.servers.filter { !$0.isUp }
        facts.isLeaderNew = operations.leading < patience
        facts.justDown = Set(down.filter { $0.silence < patience }.map(\.id))
        facts.hasOpenSet = summary.openSets > 0
        facts.mastersInMaintenance = status.masters.filter { maintenanceLeft(of: $0) != nil }.map(
            \.id)
        facts.diagnosed = diagnostics.findings
        facts.diagnosed += space.findings
        if owners.count > 0 { facts.diagnosed.append(.diagnosed(.ownerNearlyFull)) }
        if !notifications.faults.isEmpty { facts.diagnosed.append(.diagnosed(.notifyFailed)) }
        if archive.isBehind, !facts.isLeaderNew {
            facts.diagnosed.append(.diagnosed(.archiveBehind))
        }
        let known = facts.diagnosed.map(\.code)
        facts.diagnosed += HealthFinding.Code.allCases.filter {
            !known.contains($0)
                && !(grayFaults($0) + hostFaults($0) + StorageHealth(self).faults($0)).isEmpty
        }.map(HealthFinding.diagnosed)
        // The shards of held sets are offline, intact or not. SETS_HELD has their remedy.
        if facts.sets.contains(where: { $0.conditions.contains(.held) }) {
            facts.diagnosed.removeAll { $0.code == .shardsMissing }
        }
        facts.replaced = Set(replacedServers.map(\.id))
        facts.lost += replacedServers.flatMap(\.disks).map(\.disk)
        for server in down { facts.resting[server.id] = maintenanceLeft(of: server) }
        return facts
    }
}
