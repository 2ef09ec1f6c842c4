// The hashes of the content of a request. For a large body, each algorithm runs on a spare core,
// beside the others and beside the worker that writes the content.

import Base
import Platform
import S3Protocol

final class BodyHashes {
    /// Only one thread at a time uses the hasher.
    private final class Lane: @unchecked Sendable {
        var hasher: ContentHasher
        let sequence: WorkSequence?

        init(_ algorithm: ChecksumAlgorithm, isParallel: Bool) {
            hasher = ContentHasher(algorithm)
            sequence = isParallel ? WorkSequence() : nil
        }
    }
    /// The lanes share the batches, so a body holds at most `backlog` and one more.
    private static let (batchSize, backlog) = (128 << 10, 4)

    private let lanes: [Lane]
    private let isParallel: Bool
    private var batch: [UInt8] = []

    init(_ algorithms: Set<ChecksumAlgorithm>, isLarge: Bool) {
        let isParallel = isLarge && Resources.hasSpareCores
        self.isParallel = isParallel
        lanes = algorithms.map { Lane($0, isParallel: isParallel) }
    }

    func update(_ bytes: UnsafeRawBufferPointer) {
        guard isParallel else { return hash(bytes) }
        if batch.isEmpty { batch.reserveCapacity(max(bytes.count, Self.batchSize)) }
        batch += bytes
        guard batch.count >= Self.batchSize else { return }
        let full = exchange(&batch, with: [])
        for lane in lanes {
            lane.sequence?.add(backlog: Self.backlog) {
                return { full.withUnsafeBytes { lane.hasher.update($0) } }
            }
        }
    }

    /// The object must not be used afterwards.
    func finish() -> [ChecksumAlgorithm: [UInt8]] {
        for lane in lanes { lane.sequence?.wait() }
        batch.withUnsafeBytes { hash($0) }
        return Dictionary(
            uniqueKeysWithValues: lanes.map { ($0.hasher.algorithm, $0.hasher.finish()) })
    }

    private func hash(_ bytes: UnsafeRawBufferPointer) {
        for lane in lanes { lane.hasher.update(bytes) }
    }
}
