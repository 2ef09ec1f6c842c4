// Compares the copies of one block: its replicas (C18), or its data shard and parity shards.

package import Base
import Blocks
import ClientSessions
import Platform

/// The result of reading one replica of a block.
package enum CopyContent: Hashable, Sendable {
    /// Intact, with the checksum of its content up to the end of the file.
    case sound(Checksum)
    /// A checksum is wrong, on disk or in transit.
    case damaged
    /// The server did not reply, or cannot serve the block now.
    case unavailable
}

package struct BlockCopies: Hashable, Sendable {
    package struct Copy: Hashable, Sendable {
        package var disk: DiskID
        package var content: CopyContent
    }
    /// The offset of the block in the file.
    package var offset: UInt64
    package var set: SetID
    package var copies: [Copy]
    /// The bytes of the block, if any replica returned them.
    package var length = 0
    /// The copies are a data shard and its parity shards, and `set` is their group.
    package var isCoded = false
    /// The block is coded, and can be neither read nor decoded.
    package var isLost = false

    /// Whether all replicas are intact and identical (C18).
    package var areAlike: Bool {
        guard let first = copies.first, case .sound = first.content else { return false }
        return copies.allSatisfy { $0.content == first.content }
    }
}

/// What a comparison keeps of the content of a block.
struct BlockSum: Sendable {
    let checksum: Checksum
    let length: Int

    init(_ content: [UInt8]) { (checksum, length) = (Checksum(of: content), content.count) }
}

extension BlockSource {
    /// Unless the result `isFinal`, another attempt may find the copies alike.
    typealias Comparison = BlockAnswer<(copies: BlockCopies, isFinal: Bool)>
    /// Reads the block from one replica, or from wherever it can be had.
    typealias ContentReader = (DiskLocation?) throws(FileError) -> BlockAnswer<BlockSum>

    /// The replicas that `compare` will ask for each read; none for a coded one.
    func replicas(of reads: [BlockRead], without silent: SilentDisks, _ deadline: Deadline)
        throws(FileError) -> [[DiskLocation]]
    {
        let sets = reads.filter { $0.stripe == nil && needsRoute($0) }.map(\.set)
        try routes.refresh(Set(sets).sorted(), deadline)
        return reads.map { read in
            let view = read.stripe == nil ? routes.view(of: read.set) : nil
            return view?.locations.filter { !silent.isSkipped($0, routes) } ?? []
        }
    }

    /// Backups refuse a request without a current record number (C13).
    private func needsRoute(_ read: BlockRead) -> Bool {
        let known = route(of: read)
        return known.view == nil || !known.mayUseBackups
    }

    /// Makes one attempt for the block at `offset` of its file.
    func compare(
        _ read: BlockRead, at offset: UInt64, without silent: SilentDisks, isRepeated: Bool,
        in session: ClientSession, _ deadline: Deadline, content: ContentReader
    ) throws(FileError) -> Comparison {
        var found = BlockCopies(offset: offset, set: read.set, copies: [])
        if read.stripe != nil {
            let answer = try content(nil)
            guard let shards = try stripes.check(read, without: silent, in: session, deadline)
            else { return .outdated }
            found.add(shards, of: answer)
            let isAwaited = silent.omit(from: found).copies.contains { $0.content == .unavailable }
            return .content((found, !isAwaited))
        }
        if isRepeated || needsRoute(read) { try routes.refresh([read.set], deadline) }
        guard let view = routes.view(of: read.set) else { return .unavailable }
        for replica in view.locations {
            let answer = silent.isSkipped(replica, routes) ? .unavailable : try content(replica)
            found.add(replica.disk, answer)
        }
        let present = silent.omit(from: found)
        // Damage is reported at once, because a repair could hide it from the next attempt.
        let isDamaged = found.copies.contains { $0.content == .damaged }
        return .content((found, present.areAlike || present.copies.isEmpty || isDamaged))
    }
}

extension BlockCopies {
    fileprivate mutating func add(_ replica: DiskID, _ answer: BlockAnswer<BlockSum>) {
        if case .content(let sum) = answer { length = sum.length }
        let content: CopyContent =
            switch answer {
            case .content(let sum): .sound(sum.checksum)
            case .damaged: .damaged
            case .outdated, .fenced, .unavailable: .unavailable
            }
        copies.append(Copy(disk: replica, content: content))
    }

    /// `answer` is the block as a reader gets it, decoded if necessary.
    fileprivate mutating func add(
        _ shards: [(DiskID, ShardFault?)], of answer: BlockAnswer<BlockSum>
    ) {
        var sound = CopyContent.sound(Checksum(of: []))
        if case .content(let sum) = answer { (length, sound) = (sum.length, .sound(sum.checksum)) }
        if case .damaged = answer { isLost = true }
        copies = shards.map { disk, fault in
            Copy(
                disk: disk,
                content: fault.map { $0 == .unavailable ? .unavailable : .damaged } ?? sound)
        }
        isCoded = true
    }
}

/// The disks that did not answer during a comparison of replicas. Later blocks skip them, so a
/// server that is down delays `verify` once, and not at every block.
final class SilentDisks: Sendable {
    private let disks = Locked<Set<DiskID>>([])

    /// A silent disk is asked again once it appears healthy.
    func isSkipped(_ location: DiskLocation, _ routes: SetRoutes) -> Bool {
        disks.withLock { $0.contains(location.disk) } && !routes.isHealthy(location)
    }

    /// The block without the copies that are unavailable because their disks are silent.
    func omit(from block: BlockCopies) -> BlockCopies {
        var rest = block
        disks.withLock { disks in
            rest.copies.removeAll { $0.content == .unavailable && disks.contains($0.disk) }
        }
        return rest
    }

    /// Records the final result of a block.
    func note(_ block: BlockCopies) {
        disks.withLock { disks in
            for copy in block.copies {
                if copy.content == .unavailable {
                    disks.insert(copy.disk)
                } else {
                    disks.remove(copy.disk)
                }
            }
        }
    }
}
