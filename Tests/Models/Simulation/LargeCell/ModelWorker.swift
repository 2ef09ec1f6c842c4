// The layer worker of a modelled host. It asks for jobs at the pace of `LayerWorker`, and commits
// each merge without copying blocks. No chain of the model needs flattening or encoding.

import Base
import Wire

final class ModelWorker {
    private static let idlePause = (first: Interval.milliseconds(250), last: Interval.seconds(4))
    private static let busyPause = Interval.milliseconds(20)

    private let client: ModelClient
    /// The worker rests while this disk of its host is down.
    private let disk: ModelDisk
    private let replicas: ModelReplicas
    private unowned let network: CellNetwork
    private var pause = ModelWorker.idlePause.first

    init(_ client: ModelClient, beside disk: ModelDisk, in cell: ModelCell) {
        (self.client, self.disk, replicas) = (client, disk, cell.replicas)
        network = cell.network
    }

    func fetchJobs() {
        guard disk.isUp else { return network.after(Self.idlePause.last, fetchJobs) }
        client.ask(.read(.volume(.jobs(declined: [])))) { [self] reply in
            guard case .volume(.jobs(let jobs, let isSweeping)) = reply else {
                return client.fail("get jobs", reply)
            }
            if isSweeping || !jobs.isEmpty { return perform(jobs[...]) }
            network.after(pause, fetchJobs)
            pause = min(pause * 2, Self.idlePause.last)
        }
    }

    private func perform(_ jobs: ArraySlice<LayerJob>) {
        guard let job = jobs.first else { return network.after(Self.busyPause, fetchJobs) }
        pause = Self.idlePause.first
        guard client.session != .none else {
            return client.openSession { self.perform(jobs) }
        }
        if case .rebuild(let layer, let target) = job, let old = layer.stripe,
            let new = target.stripe
        {
            let stored = StoredStripe(
                layer: layer.chunk, stripe: new.id, group: target.set, numbers: [])
            return replicas.rebuild(old, as: new) { [self] in
                client.change(.volume(.moveStripe(stored))) { _ in self.perform(jobs.dropFirst()) }
            }
        }
        guard case .merge(let layers, let next) = job, let target = layers.first else {
            return client.fail("perform a job", job)
        }
        let bypass = LayerBypass(
            target: target.chunk, skipped: layers.dropFirst().map(\.chunk), next: next,
            number: SetNumber(set: target.set, number: .none))
        client.change(.volume(.bypass(bypass))) { [self] outcome in
            switch outcome {
            case .done: network.meter.addMerge()
            case .refused(Refusal(.changedChain, 0)): break
            default: client.fail("merge", outcome)
            }
            perform(jobs.dropFirst())
        }
    }
}
