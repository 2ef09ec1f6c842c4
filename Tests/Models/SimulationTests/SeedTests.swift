// Seeds of every scenario, run by the program `simulate` in processes of its own, one for each
// core: a failed precondition ends one of them and not the tests. MARTLET_SIMULATE names the
// program; otherwise it is beside this one.

import Foundation
import Testing

private let runsAll = ProcessInfo.processInfo.environment["MARTLET_ALL"] != nil

/// Runs the program and gives what it printed.
private func simulate(_ arguments: [String]) async throws -> (output: String, status: Int32) {
    let named = ProcessInfo.processInfo.environment["MARTLET_SIMULATE"]
    let beside = URL(fileURLWithPath: CommandLine.arguments[0]).deletingLastPathComponent()
    let process = Process()
    process.executableURL =
        named.map { URL(fileURLWithPath: $0) } ?? beside.appendingPathComponent("simulate")
    process.arguments = arguments
    // Swift's own report of a crash takes long and says less than the seed.
    process.environment = ["SWIFT_BACKTRACE": "enable=no"]
    let pipe = Pipe()
    process.standardOutput = pipe
    process.standardError = pipe
    try process.run()
    let data = try pipe.fileHandleForReading.readToEnd() ?? Data()
    process.waitUntilExit()
    return (String(decoding: data, as: UTF8.self), process.terminationStatus)
}

/// Runs seeds on two cores. All must pass, and together they must reach every probe.
///
/// MARTLET_ALL runs `count` seeds, up to three times until it has also reached the `rare` probes.
/// The default run takes `batch` seeds at a time, and stops before `count` once it has reached
/// `probes`. A change that moves a probe to a later seed therefore costs time, but does not fail
/// the test.
///
/// The first seeds run again in a process with other hash seeds, and must give the same events.
private func expectNoFailure(
    _ scenario: String, from first: Int, count: Int, batch: Int? = nil, probes: [String],
    rare: [String] = []
) async throws {
    @Sendable func run(from seed: Int, count: Int) async throws -> [Substring] {
        guard count > 0 else { return [] }
        let result = try await simulate([
            "--scenario", scenario, "--seed", "\(seed)", "--count", "\(count)",
        ])
        let lines = result.output.split(separator: "\n")
        #expect(
            result.status == 0,
            "\(lines.filter { !$0.contains("digest=") }.joined(separator: "\n"))")
        return lines
    }
    let step = runsAll ? count : batch ?? count
    try #require(step >= 2, "the simulator lists its probes only for two seeds or more")
    let upperCount = step < 4 ? 0 : step / 2
    let repeated = runsAll ? min(20, (step + 4) / 5) : (step + 19) / 20
    async let repetition = run(from: first, count: repeated)
    var missing = runsAll ? probes + rare : probes
    var lines: [Substring] = []
    for seed in stride(from: first, to: first + count * (runsAll ? 3 : 1), by: step) {
        async let lower = run(from: seed, count: step - upperCount)
        async let upper = run(from: seed + step - upperCount, count: upperCount)
        lines += try await lower + upper
        let reached = lines.filter { $0.contains("reached: ") }.joined(separator: " ")
        missing.removeAll { reached.contains($0) }
        if missing.isEmpty { break }
        print("\(scenario): the seeds below \(seed + step) do not reach \(missing)")
    }
    #expect(missing.isEmpty, "no seed reached \(missing)")

    let digests = try await repetition.filter { $0.contains("digest=") }
    #expect(digests.count == repeated && lines.starts(with: digests), "a seed is not repeatable")
}

@Suite(.serialized) struct SeedTests {
    @Test("The log of a disk loses nothing that was durable, whatever is cut or damaged")
    func log() async throws {
        try await expectNoFailure(
            "log", from: 1, count: 300, batch: 100, probes: ["log-restarted"])
    }

    @Test("Masters keep one log and answer from it, once, under any faults")
    func masters() async throws {
        try await expectNoFailure(
            "masters", from: 100_000, count: 240, batch: 20,
            probes: [
                "leader-changed", "master-restarted", "master-disk-broke", "master-rotten",
                "checkpoint-taken", "checkpoint-loaded", "checkpoint-came", "master-added",
                "master-removed", "leader-removed-itself", "master-transfer-ordered",
                "wiped-master-replaced", "learner-with-checkpoint-promoted",
                "wiped-master-voted-again", "damage-left-behind",
                "entry-mended", "entries-mended-on-two", "lock-refused",
            ])
    }

    @Test("Replica sets lose nothing they acknowledged and show nothing older, under any faults")
    func replicas() async throws {
        try await expectNoFailure(
            "replicas", from: 200_144, count: 280, batch: 20,
            probes: [
                "write-acknowledged", "second-epoch", "restarted", "disk-broke", "scrub-passed",
                "scrub-found", "scrub-repaired", "copies-compared", "members-lost",
                "went-on-alone", "clocks-went-wild", "read-lost", "goal-changed",
            ], rare: ["former-copy-taken", "loss-accepted"])
    }

    @Test(
        "Seeds that found something once", .enabled(if: runsAll),
        arguments: [
            ("stripes", 1_764), ("network", 26), ("network", 48), ("masters", 583),
            ("masters", 2_004_545),
            ("masters", 2_004_897),
            ("full", 600_139), ("accidents", 43), ("accidents", 65), ("accidents", 68),
            ("accidents", 703),
            ("accidents", 1004),
            ("replicas", 3_000_076), ("promises", 9_000_252), ("pages", 238), ("restarts", 403),
            ("promises", 8_100_531),
        ])
    func once(_ scenario: String, _ seed: Int) async throws {
        let result = try await simulate(["--scenario", scenario, "--seed", "\(seed)"])
        #expect(result.status == 0, "\(result.output)")
    }

    @Test("A member whose disk becomes very slow is replaced within seconds (C21)")
    func gray() async throws {
        try await expectNoFailure(
            "gray", from: 7, count: 8, batch: 2, probes: ["backup-evicted", "primary-moved"])
    }

    @Test("Sets reach their goal and plans end although links stay broken (C22 to C24)")
    func links() async throws {
        try await expectNoFailure(
            "links", from: 1, count: 30, batch: 10,
            probes: [
                "one-way", "server-isolated", "moved-at-goal-1", "move-abandoned",
                "move-redirected", "goal-raised", "goal-lowered",
            ])
    }

    @Test("Clients keep writing while large packets are lost or links flap (C25 to C27)")
    func network() async throws {
        try await expectNoFailure(
            "network", from: 0, count: 8,
            probes: ["leaderHost", "flappingHost", "clientFromLeader"])
    }

    @Test("A cell with thousands of sets on three disks restarts, and every message fits a frame")
    func manySets() async throws {
        // 5,000 sets already overflow one report. The full run has 20,000.
        let seed = runsAll ? "2" : "1"
        let result = try await simulate(["--scenario", "sets", "--seed", seed])
        #expect(result.status == 0, "\(result.output)")
    }

    @Test("Full disks refuse only what has no space, and take deletes and new data again (C20)")
    func full() async throws {
        try await expectNoFailure(
            "full", from: 1, count: 8, batch: 2,
            probes: ["disks-filled", "block-folded", "segment-cleaned"])
    }

    @Test("Clients that have directories for themselves agree with the masters, under any faults")
    func rights() async throws {
        try await expectNoFailure(
            "rights", from: 400_000, count: 120, batch: 6,
            probes: [
                "asked-here", "changed-here", "recalled", "compared", "process-buried", "believed",
                "taken-over", "copy-recalled", "leaders-killed", "batch-granted",
            ])
    }

    @Test(
        "Files are as the real client promises, whatever becomes of servers, network and processes")
    func files() async throws {
        try await expectNoFailure(
            "files", from: 500_000, count: 100, batch: 4,
            probes: [
                "synced", "replaced", "many-reads", "process-killed", "process-cut-off",
                "loss-told",
            ])
    }

    @Test("The same holds for clients with keys of their own, which open no more than they say")
    func keys() async throws {
        try await expectNoFailure(
            "keys", from: 600_000, count: 40, batch: 2,
            probes: ["synced", "many-reads", "changed-here", "stranger-synced", "revoked"])
    }

    @Test(
        "Totals and usage equal a walk, quotas hold, and the history replays (Q1 to Q8, H1 to H4)")
    func accounts() async throws {
        try await expectNoFailure(
            "accounts", from: 0, count: 240, batch: 6,
            probes: ["quota-", "distant-link", "moved", "exchanged", "permissions"],
            rare: [
                "quota-alone", "quota-together", "clone", "undelete", "restore", "nested",
                "failover", "writer-died",
            ])
    }

    @Test("A user's key gets and changes nothing that the kernel would deny that user (S18)")
    func users() async throws {
        try await expectNoFailure(
            "users", from: 0, count: 400, batch: 12,
            probes: [
                "refused", "journal-refused", "journal-accepted", "journaled", "recalled",
                "snapshot-read", "permit-checked", "undeleted", "race",
            ])
    }

    @Test("The client keeps the manual's durability and consistency guarantees")
    func promises() async throws {
        try await expectNoFailure(
            "promises", from: 700_000, count: 200, batch: 4,
            probes: [
                "brokenLink", "close-refused", "crash", "faults", "fullCell", "loss-reported",
                "lostSession", "newNames", "openFile", "replace", "staleTail", "twoWriters",
                "durable", "nowriteback", "one-round", "overwritten", "saved", "silence",
                "write-refused", "names-ahead",
            ], rare: ["names-lost"])
    }

    @Test("Clients that share files need the designed round trips, and keep all guarantees")
    func sharing() async throws {
        try await expectNoFailure(
            "sharing", from: 0, count: 45, batch: 15, probes: ["interrupted"],
            rare: ["leader-restarted", "granted-despite-interrupt"])
    }

    @Test("A path through leased directories needs no query, and shows no stale state")
    func lookups() async throws {
        try await expectNoFailure(
            "lookups", from: 0, count: 40, probes: ["leader-restarted", "silent-holder"])
    }

    @Test("Every client shows each change of a short history, also after a suspension or a crash")
    func histories() async throws {
        try await expectNoFailure(
            "histories", from: 416, count: 600, batch: 24, probes: ["suspension", "crash"])
    }

    @Test("Common operations stay within their bounds of turns, requests, messages and syncs")
    func costs() async throws {
        try await expectNoFailure("costs", from: 0, count: 20, batch: 4, probes: ["costs"])
    }

    @Test("A walk fetches its files in batches, and never reads outdated ones")
    func walks() async throws {
        try await expectNoFailure("walks", from: 0, count: 32, batch: 16, probes: ["forbidden"])
    }

    @Test("Snapshots are consistent and never change, and quotas hold, under faults")
    func volumes() async throws {
        try await expectNoFailure(
            "volumes", from: 0, count: 40, batch: 8,
            probes: [
                "clone", "goal", "guest", "quota", "restore", "send-2", "undelete", "writer-died",
            ])
    }

    @Test("Diffs, streams, clones and restores are right under every memory budget (V13)")
    func trees() async throws {
        try await expectNoFailure(
            "trees", from: 0, count: 64, batch: 4,
            probes: ["added", "costs", "modified", "removed", "renamed", "repeated"],
            rare: ["part-directory", "part-file", "part-missing"])
    }

    @Test("The kernel keeps the pages of an unchanged file, and never stale ones (K11)")
    func pages() async throws {
        try await expectNoFailure(
            "pages", from: 0, count: 320, batch: 20,
            probes: ["read-between-commits", "write-lost", "lostSession", "resized"])
    }

    @Test("A leader lease causes no stale read and delays no failover (M11)")
    func lease() async throws {
        try await expectNoFailure(
            "lease", from: 0, count: 900, batch: 90,
            probes: [
                "drift", "suspension", "restart", "handover", "learner", "removal", "crash", "deaf",
            ])
    }

    @Test("An overloaded leader keeps leading, serves a quiet client and finishes its checkpoint")
    func overload() async throws {
        try await expectNoFailure(
            "overload", from: 0, count: 80, batch: 5,
            probes: ["creates", "journals", "lookups", "listings", "burst"])
    }

    @Test("Small writes and reads after a snapshot take the designed requests, and lose nothing")
    func overlays() async throws {
        try await expectNoFailure(
            "overlays", from: 0, count: 24, probes: ["full", "local-fill", "sent-fill"])
    }

    @Test("Encodings and rebuilds change no content, and leave every stripe decodable (E1 to E18)")
    func stripes() async throws {
        try await expectNoFailure(
            "stripes", from: 0, count: 204, batch: 12,
            probes: [
                "churn", "lostDisks", "tooManyLost", "rot", "recovery", "drain", "removal",
                "attempts", "newCode", "fullCell", "media", "archiveLag", "given-up",
            ],
            rare: [
                "clone", "during-encoding", "checked-after-deletion", "guest", "lost-replicas",
                "lost-shards", "vanished", "returned", "beyond-end",
            ])
    }

    @Test("Beyond the tolerance, reads return synced bytes or EIO, and fsck agrees (L1 to L6, E22)")
    func losses() async throws {
        try await expectNoFailure(
            "losses", from: 0, count: 160, batch: 4,
            probes: ["destroyedDisks", "rottenBlock", "oldImages", "oldDump", "lost"],
            rare: [
                "accepted", "clone", "deleted", "doubtful", "new-leader", "second-failure",
                "snapshot",
            ])
    }

    @Test("A cell without faults reaches its configured form and size (E4, E20, E21, C33)")
    func convergence() async throws {
        try await expectNoFailure(
            "convergence", from: 0, count: 100, batch: 4,
            probes: ["changes", "clones", "oldImage", "outage"],
            rare: ["code-removed", "crowded", "old-shards"])
    }

    @Test("A tenant's lost clients, lost replicas and full quota delay no other tenant")
    func tenants() async throws {
        try await expectNoFailure(
            "tenants", from: 12, count: 64, batch: 4,
            probes: ["stopped", "killed", "partitioned", "replica-lost", "quota-full", "keys"])
    }

    @Test("A mount's successor keeps its locks and files, and reports every loss (K30 to K34)")
    func restarts() async throws {
        try await expectNoFailure(
            "restarts", from: 0, count: 572, batch: 44,
            probes: [
                "call-failed", "crash-in-takeover", "draft-lost", "loss-reported", "restarts-only",
            ])
    }

    @Test("An exclusive mount keeps its lock, or else changes nothing more (K44)")
    func exclusive() async throws {
        try await expectNoFailure(
            "exclusive", from: 0, count: 300, batch: 6,
            probes: ["takeovers", "returning-after-partition", "replaced-after-partition"])
    }

    @Test("The chunk servers alone restore every unchanged file at any instant (A1 to A6)")
    func archive() async throws {
        try await expectNoFailure(
            "archive", from: 0, count: 10, batch: 5, probes: ["checked-after-deletion"])
    }

    @Test("Moved, cloned, rolled-back and lost disks serve nothing stale (C29, C30, A3, S8)")
    func accidents() async throws {
        try await expectNoFailure(
            "accidents", from: 0, count: 1_000, batch: 20, probes: ["rollback-accepted"],
            rare: ["sets-moved-on"])
    }

    @Test("A publication is atomic, has one winner, and leaks nothing (K37 to K39, V34)")
    func publications() async throws {
        try await expectNoFailure(
            "publications", from: 0, count: 400, batch: 10,
            probes: ["refused", "election", "mounts", "clones", "staged", "quota", "fence"],
            rare: ["cloned", "snapshot", "gateway-died"])
    }

    @Test("A copy shares the chunks of a closed file, and never changes with its source (V34)")
    func copies() async throws {
        try await expectNoFailure(
            "copies", from: 0, count: 400, batch: 8, probes: ["shared", "copied"],
            rare: ["forged"])
    }

    @Test("Two S3 gateways and a mount keep objects, listings and uploads right (G7 to G13)")
    func objects() async throws {
        try await expectNoFailure(
            "objects", from: 0, count: 400, batch: 8,
            probes: ["model", "condition-failed", "slot", "lateParts", "expired", "spared"],
            rare: ["aborted", "completed", "separate-part", "gateway-died", "bucket-kept"])
    }

    @Test("Wrong usage is told and ends with 2")
    func usage() async throws {
        let result = try await simulate(["--sed", "7"])
        #expect(result.status == 2 && result.output.contains("usage"))
    }
}
