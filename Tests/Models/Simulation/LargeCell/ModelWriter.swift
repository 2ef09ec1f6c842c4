// A client that writes one block per second: in turn to a new file, and over its first file. In a
// volume it holds the write lease, obeys recalls, and overlays its first file after each snapshot.

import Base
import Wire

final class ModelWriter {
    /// The pause before a write to a set that does not serve is repeated.
    private static let retryPause = Interval.milliseconds(100)

    private let client: ModelClient
    private let tenant: ModelTenant
    private let replicas: ModelReplicas
    private unowned let network: CellNetwork
    private var directory = InodeID.root
    private var firstFile: Layout?
    private var writes = 0
    private var lease: WriteLease?
    private var leaseRequests: UInt64 = 0
    /// A write uses the lease. Recalls wait for its end.
    private var isWriting = false
    private var recalls: Set<VolumeRecall.Kind> = []
    private var began = Instant.zero

    init(_ client: ModelClient, of tenant: ModelTenant, in cell: ModelCell) {
        (self.client, self.tenant, replicas) = (client, tenant, cell.replicas)
        network = cell.network
    }

    func start() { client.openSession(then: makeDirectory, onRecall: receive) }

    private func makeDirectory() {
        client.makeDirectory(in: tenant.root) { [self] inode in
            directory = inode
            begin()
        }
    }

    // MARK: The steps of one write

    private func begin() {
        began = network.now
        guard tenant.volume != .none, lease == nil else { return chooseFile() }
        leaseRequests += 1
        let request = VolumeChange.acquire(tenant.volume, number: leaseRequests, need: .zero)
        client.change(.volume(request)) { [self] outcome in
            guard case .leased(let granted) = outcome else { return client.fail("lease", outcome) }
            lease = granted
            chooseFile()
        }
    }

    private func chooseFile() {
        isWriting = true
        guard let file = firstFile, writes % 2 == 1 else {
            return client.createFile(in: directory, write)
        }
        guard let lease, file.stamp < lease.barrier else { return write(to: file) }
        client.change(.volume(.overlay(file.inode, index: 0, set: .none))) { [self] outcome in
            guard case .opened(_, let file) = outcome else { return client.fail("thaw", outcome) }
            write(to: file)
        }
    }

    private func write(to file: Layout) {
        guard let set = file.chunks.first?.set else {
            return client.change(.allocate(file.inode, first: 0, count: 1)) { [self] outcome in
                guard case .layout(let file) = outcome else { return client.fail("place", outcome) }
                write(to: file)
            }
        }
        guard replicas.writeBlock(to: set) else {
            return network.after(Self.retryPause) { self.write(to: file) }
        }
        if firstFile == nil || firstFile?.inode == file.inode { firstFile = file }
        let end = FileEnd(
            inode: file.inode, end: UInt64(Limits.block), truncation: file.truncation,
            modified: CellShape.startTime + (network.now - Instant.zero))
        client.change(.extend([end]), finish)
    }

    private func finish(_ outcome: Outcome) {
        guard case .extended(let ends) = outcome, case .done? = ends.first else {
            return client.fail("extend", outcome)
        }
        network.meter.addWrite(network.now - began)
        writes += 1
        isWriting = false
        answerRecalls()
        network.after(ModelClient.workPause, begin)
    }

    // MARK: Recalls

    private func receive(_ recall: VolumeRecall) {
        recalls.insert(recall.kind)
        if !isWriting { answerRecalls() }
    }

    private func answerRecalls() {
        if recalls.remove(.flush) != nil {
            client.ask(.read(.volume(.flushed(tenant.volume)))) { _ in }
        }
        guard recalls.remove(.release) != nil, lease.take() != nil else { return }
        client.change(.volume(.release(tenant.volume, through: leaseRequests))) { [self] outcome in
            if outcome != .done { client.fail("release", outcome) }
        }
    }
}
