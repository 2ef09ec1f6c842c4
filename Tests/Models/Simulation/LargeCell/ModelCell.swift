// A running cell of three real masters, modelled disks and modelled clients, in virtual time.

package import Base
import Wire

/// How a modelled cell is timed and observed.
package struct CellOptions {
    /// The CPU time of the calling thread. With the default, a run is reproducible.
    package var cpuClock: () -> Instant = { .zero }
    /// Receives the masters' log lines.
    package var log: ((Instant, String) -> Void)?
    /// The number of clients during a leader change. One client is always there.
    package var clients = 1_000
    /// The number of clients that write data during every event. They count towards `clients`.
    package var writers = 0
    /// How long copies are simulated before the rest of their time is extrapolated.
    package var window = Interval.seconds(120)

    package init() {}
}

final class ModelCell {
    let shape: CellShape
    let tenants: [ModelTenant]
    let network = CellNetwork()
    let replicas: ModelReplicas
    let masters: [ModelMaster]
    /// The disks of the shape, and then those of a host that has not started yet.
    let disks: [ModelDisk]
    /// It also sends the operator's requests.
    let client: ModelClient
    private var otherClients: [ModelClient] = []

    /// Starts the masters and returns once the cell is healthy.
    init(_ image: CellImage, options: CellOptions) throws(CellFailure) {
        let (shape, network) = (image.shape, network)
        let replicas = ModelReplicas(image, on: network)
        self.shape = shape
        tenants = image.tenants
        self.replicas = replicas
        masters = zip(CellShape.masters, image.masterDisks).map { master, disk in
            ModelMaster(master.id, disk: disk, options: options, on: network)
        }
        disks = (0..<shape.disks + shape.disksPerHost).map {
            ModelDisk($0, of: shape, replicas: replicas, on: network)
        }
        client = ModelClient(number: 1, on: network)
        replicas.observe { [unowned self] disk, position, isUrgent in
            disks[disk].noteChange(at: position, isUrgent: isUrgent)
        }
        for master in masters { master.start() }
        try wait("a leader") { leader != nil }
        start(0..<shape.disks, after: .zero, within: Limits.serverHeartbeat)
        client.start()
        try wait("a session") { client.isWorking }
        try waitUntilHealthy()
        // The leader creates open sets after the disks have had time to register.
        try network.run(for: .seconds(4))
        try waitUntilHealthy()
        if !tenants.isEmpty || shape.code != nil { addWorkers() }
        try addWriters(options.writers)
    }

    deinit { for client in otherClients + [client] { client.abandon() } }

    /// The longest wait for anything but copies.
    private var patience: Interval { .seconds(300) + .milliseconds(Int64(shape.sets)) }
    var now: Instant { network.now }
    var leader: ModelMaster? { masters.first(where: \.isLeading) }

    /// Starts disks at even intervals over `spread`.
    func start(_ range: Range<Int>, after delay: Interval, within spread: Interval) {
        var random = SeededRandom(seed: 1)
        for (rank, disk) in disks[range].shuffled(using: &random).enumerated() {
            network.after(delay + spread * Int64(rank + 1) / Int64(range.count), disk.start)
        }
    }

    private func makeClient(key: UInt64 = 0) -> ModelClient {
        let client = ModelClient(number: UInt64(otherClients.count + 2), key: key, on: network)
        otherClients.append(client)
        return client
    }

    /// Runs the actions at even intervals over one second.
    private func stagger(_ actions: [() -> Void]) {
        for (rank, action) in actions.enumerated() {
            network.after(.seconds(1) * Int64(rank) / Int64(actions.count), action)
        }
    }

    /// Returns once all new clients are working.
    func addClients(_ count: Int) throws(CellFailure) -> [ModelClient] {
        let clients = (0..<count).map { _ in makeClient() }
        stagger(clients.map { $0.start })
        try wait("sessions") { clients.allSatisfy(\.isWorking) }
        return clients
    }

    private func addWriters(_ count: Int) throws(CellFailure) {
        let owners = (0..<count).map {
            tenants.isEmpty ? ModelTenant() : tenants[$0 % tenants.count]
        }
        let clients = owners.map { makeClient(key: $0.key) }
        stagger(zip(clients, owners).map { ModelWriter($0, of: $1, in: self).start })
        try wait("writers") { clients.allSatisfy(\.isWorking) }
    }

    private func addWorkers() {
        // A chunk server of a coded cell runs up to four.
        let homes = (0...shape.hosts).flatMap {
            disks[shape.disks(of: $0).prefix(shape.code == nil ? 1 : 4)]
        }
        stagger(homes.map { ModelWorker(makeClient(), beside: $0, in: self).fetchJobs })
    }

    func wait(
        _ subject: String, every step: Interval = .milliseconds(10),
        until isDone: () throws(CellFailure) -> Bool
    ) throws(CellFailure) {
        let deadline = now + patience
        while try !isDone() {
            guard now < deadline else {
                throw CellFailure("no \(subject) within \(patience.wholeSeconds) s")
            }
            try network.run(for: step)
        }
    }

    // MARK: The operator

    func ask(_ query: MetadataQuery) throws(CellFailure) -> MetadataReply {
        var answer: MetadataReply?
        client.ask(query) { answer = $0 }
        try wait("answer to \(query)", every: .microseconds(100)) { answer != nil }
        return answer!
    }

    func operate(_ operation: Operation) throws(CellFailure) {
        try perform(atOnce: [.operate(operation)])
    }

    /// Returns once all changes have succeeded.
    func perform(atOnce changes: [Change]) throws(CellFailure) {
        var done = 0
        for change in changes {
            client.change(change) { [client] outcome in
                if outcome == .done { done += 1 } else { client.fail("\(change)", outcome) }
            }
        }
        try wait("answer to the operator", every: .milliseconds(1)) { done == changes.count }
    }

    /// Whether the leader counts every set as healthy, and the disks agree.
    func isHealthy() throws(CellFailure) -> Bool {
        let reply = try ask(.admin(.cell(.status(after: ServerID(rawValue: .max)))))
        guard case .cell(.status(let status, _)) = reply else {
            throw CellFailure("the status is \(reply)")
        }
        if shape.code != nil, case .cell(.storage(let facts)) = try ask(.admin(.cell(.storage))),
            facts.degradedCount > 0
        {
            return false
        }
        return status.sets.healthy == status.sets.total && replicas.degradedSets == 0
    }

    func waitUntilHealthy() throws(CellFailure) {
        try wait("healthy cell", every: .milliseconds(250), until: isHealthy)
    }
}
