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
    /// How long copies are simulated before the rest of their time is extrapolated.
    package var window = Interval.seconds(120)

    package init() {}
}

final class ModelCell {
    let shape: CellShape
    let network = CellNetwork()
    let replicas: ModelReplicas
    let masters: [ModelMaster]
    /// The disks of the shape, and then those of a host that has not started yet.
    let disks: [ModelDisk]
    /// It also sends the operator's requests.
    let client: ModelClient
    private var lastClient: UInt64 = 1

    /// Starts the masters and returns once the cell is healthy.
    init(_ image: CellImage, options: CellOptions) throws(CellFailure) {
        let (shape, network) = (image.shape, network)
        let replicas = ModelReplicas(image, on: network)
        self.shape = shape
        self.replicas = replicas
        masters = zip(CellShape.masters, image.masterDisks).map { master, disk in
            ModelMaster(master.id, disk: disk, options: options, on: network)
        }
        disks = (0..<shape.disks + shape.disksPerHost).map {
            ModelDisk($0, of: shape, replicas: replicas, on: network)
        }
        client = ModelClient(number: lastClient, on: network)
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
    }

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

    /// Returns once all new clients are working.
    func addClients(_ count: Int) throws(CellFailure) -> [ModelClient] {
        let clients = (0..<count).map { rank in
            lastClient += 1
            let client = ModelClient(number: lastClient, on: network)
            network.after(.seconds(1) * Int64(rank) / Int64(count), client.start)
            return client
        }
        try wait("sessions") { clients.allSatisfy(\.isWorking) }
        return clients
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
        var outcome: Outcome?
        client.change(.operate(operation)) { outcome = $0 }
        try wait("answer to \(operation)") { outcome != nil }
        guard outcome == .done else { throw CellFailure("\(operation) failed: \(outcome!)") }
    }

    /// Whether the leader counts every set as healthy, and the disks agree.
    func isHealthy() throws(CellFailure) -> Bool {
        let reply = try ask(.cell(.status(after: ServerID(rawValue: .max))))
        guard case .cell(.status(let status, _)) = reply else {
            throw CellFailure("the status is \(reply)")
        }
        return status.sets.healthy == status.sets.total && replicas.degradedSets == 0
    }

    func waitUntilHealthy() throws(CellFailure) {
        try wait("healthy cell", every: .milliseconds(250), until: isHealthy)
    }
}
