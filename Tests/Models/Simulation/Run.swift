// One run of one seed: what the program and the tests call.

package import Base
import FileTree
import Master
import MasterState

/// What is simulated.
package enum ScenarioName: String, CaseIterable, Sendable {
    /// The log of one disk under loss of power and damage.
    case log
    /// A group of masters with clients.
    case masters
    /// The hazards of the leader lease. The seed selects a story.
    case lease
    /// More requests than the leader can serve. The seed selects their kind.
    case overload
    /// Chunk servers with their masters and clients.
    case replicas
    /// The same on disks that get full.
    case full
    /// A disk that becomes very slow.
    case gray
    /// Links between chunk servers that stay broken, plans, and changes of the goal.
    case links
    /// Hosts that lose large packets or flap, and clients without a path to the leader.
    case network
    /// Three disks with 20,000 sets (even seeds) or 5,000 sets (odd seeds).
    case sets
    /// Clients that have directories for themselves.
    case rights
    /// Processes that use a cell through the real client.
    case files
    /// As `files` or `rights`, by clients with keys of their own.
    case keys
    /// Clients with the key of one user skip their own checks, while root changes permissions.
    case users
    /// The durability and consistency guarantees of the manual.
    case promises
    /// The round trips and the hazards of clients that share files.
    case sharing
    /// Paths through leased directories, and opens by name.
    case lookups
    /// All histories of up to three changes to a file, by two mounts. The seed selects one.
    case histories
    /// A page cache that outlives the opens of its file. The seed selects a story.
    case pages
    /// Read-ahead across files, and cached snapshots. The seed selects a story.
    case walks
    /// Upper bounds for the turns, requests and syncs of common operations.
    case costs
    /// Snapshots, clones, quotas and goals of a volume with writers.
    case volumes
    /// The volume commands on random trees. The seed selects their memory budget.
    case trees
    /// Totals, quotas of owners and the history of changes. The seed selects a story.
    case accounts
    /// The first small writes and reads after a snapshot. The seed selects a story.
    case overlays
    /// One tenant is in trouble for good, and must not delay another.
    case tenants
    /// A mount process is restarted or crashes while programs use it.
    case restarts
    /// A mount holds the lock of its directory.
    case exclusive
    /// Recovery of the metadata from the chunk servers. The seed selects one of five stories.
    case archive
    /// Moved, cloned, rolled-back and lost disks. The seed selects a story.
    case accidents
    /// Publications, conditional removals and clones beside mounts. The seed selects a story.
    case publications
    /// `copy_file_range` beside writers of its source. The seed selects a story.
    case copies
    /// The object store of two S3 gateways beside a mount. The seed selects a story.
    case objects
    /// Erasure coding: encodings, rebuilds and recoveries. The seed selects a story.
    case stripes
    /// Accidents beyond the tolerance, and the recovery commands. The seed selects the accident.
    case losses
    /// A cell without faults reaches its configured form and size. The seed selects a story.
    case convergence
}

/// How a run ended.
package struct RunResult: Sendable {
    package var scenario: ScenarioName
    package var seed: UInt64
    /// Of the whole stream of events.
    package var digest: UInt64
    package var events: Int
    package var end: Instant
    package var failure: Failure?
    /// Names of rare things that this run reached.
    package var probes: [String]

    /// The block that a failure prints.
    package var report: String {
        guard let failure else { return "" }
        return """
            SIM FAIL seed=\(seed) scenario=\(scenario.rawValue) check=\(failure.check) \
            t=\(failure.time.text) event=\(failure.event)
              \(failure.detail)
              replay: tools/run simulate --scenario \(scenario.rawValue) --seed \(seed) --trace
            """
    }
}

extension Instant {
    /// Seconds with microseconds, of virtual time.
    package var text: String {
        let micros = nanoseconds / 1_000
        return "\(micros / 1_000_000).\(String(1_000_000 + micros % 1_000_000).dropFirst())s"
    }
}

/// A seed of a scenario, ready to run.
protocol Scenario: AnyObject {
    var world: World { get }
    /// Runs everything; failures are in the world.
    func run()
    var probes: [String] { get }
}

extension World {
    /// Whatever a scenario has done, each master's totals and usage equal a recount (Q6).
    fileprivate func auditAccounts() {
        for node in nodes {
            guard let tree = (node.core as? MasterCore)?.metadata.tree else { continue }
            var (audit, faults) = (AccountAudit(tree), Int?.none)
            while faults == nil { faults = audit.advance(limit: 1_000) }
            if faults != 0 { fail("accounts", "\(node.name) has \(faults ?? 0) wrong figures") }
        }
    }
}

/// Runs one seed. `traces`: prints each event from `tracesFrom` on.
package func simulate(
    _ scenario: ScenarioName, seed: UInt64, traces: Bool = false, tracesFrom: Instant = .zero
) -> RunResult {
    var random = SeededRandom(seed: seed)
    let run: any Scenario =
        switch scenario {
        case .log: LogScenario(random: &random)
        case .masters: MastersScenario(random: &random)
        case .lease: LeaseScenario(seed: seed, random: &random)
        case .overload: OverloadScenario(seed: seed, random: &random)
        case .replicas: ReplicasScenario(isFull: false, random: &random)
        case .full: ReplicasScenario(isFull: true, random: &random)
        case .gray: GrayScenario(random: &random)
        case .links: LinksScenario(seed: seed, random: &random)
        case .network: NetworkScenario(seed: seed, random: &random)
        case .sets: ManySetsScenario(count: seed % 2 == 0 ? 20_000 : 5_000, random: &random)
        case .rights: RightsScenario(random: &random)
        case .files: FilesScenario(random: &random)
        case .promises: PromisesScenario(random: &random)
        case .walks: WalksScenario(seed: seed, random: &random)
        case .lookups: LookupsScenario(seed: seed, random: &random)
        case .histories: HistoriesScenario(seed: seed, random: &random)
        case .sharing: SharingScenario(seed: seed, random: &random)
        case .costs: CostsScenario(random: &random)
        case .pages: PagesScenario(seed: seed, random: &random)
        case .volumes: VolumesScenario(random: &random)
        case .trees: TreesScenario(seed: seed, random: &random)
        case .accounts: AccountsScenario(seed: seed, random: &random)
        case .overlays: OverlaysScenario(seed: seed, random: &random)
        case .tenants: TenantsScenario(seed: seed, random: &random)
        case .exclusive: ExclusiveScenario(seed: seed, random: &random)
        case .restarts: RestartsScenario(seed: seed, random: &random)
        case .accidents: AccidentsScenario(seed: seed, random: &random)
        case .archive: ArchiveScenario(seed: seed, random: &random)
        case .publications: PublicationsScenario(seed: seed, random: &random)
        case .copies: CopiesScenario(seed: seed, random: &random)
        case .objects: ObjectsScenario(seed: seed, random: &random)
        case .stripes: StripesScenario(seed: seed, random: &random)
        case .losses: LossesScenario(seed: seed, random: &random)
        case .convergence: ConvergenceScenario(seed: seed, random: &random)
        case .users: UsersScenario(random: &random)
        case .keys where seed % 4 == 0: RightsScenario(withKeys: true, random: &random)
        case .keys: FilesScenario(withKeys: true, random: &random)
        }
    run.world.traces = traces
    run.world.tracesFrom = tracesFrom
    run.run()
    run.world.auditAccounts()
    defer { run.world.end() }
    return RunResult(
        scenario: scenario, seed: seed, digest: run.world.digest, events: run.world.events,
        end: run.world.now, failure: run.world.failure, probes: run.probes)
}
