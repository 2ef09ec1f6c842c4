// Decides which jobs one chain of layers needs (V6, V12, E4).

package import Base

/// Where jobs need room before they are offered.
package enum JobTarget {
    /// An open group, for a layer of this length.
    case groups(GroupClass, length: UInt32)
    /// Sets for data that leaves a stripe or another medium.
    case sets(SetClass)
}

/// The work that remains on a chain.
struct ChainWork {
    var volume: VolumeID
    /// Empty if the chain waits for an event that `LayerChanges` does not record.
    var jobs: [LayerJob] = []
    /// The sets that the jobs access.
    var sets: [SetID] = []
    /// The visible length of the chunk, which bounds what a job copies.
    var length: UInt32 = 0
    var target: JobTarget?
    /// The chunk is not stored in the class that its volume asks for.
    var isMoving = false
    var isTooDeep = false
    /// The layer gets a code once it is cold.
    var isWarm = false
}

package struct ChainInspector {
    let tree: FileTree
    let cellGoal: Redundancy
    private let rules: Rules
    private let setClass: (SetID) -> SetClass

    package init(
        _ tree: FileTree, cellGoal: Redundancy, rules: Rules,
        setClass: @escaping (SetID) -> SetClass
    ) {
        (self.tree, self.cellGoal, self.rules, self.setClass) = (tree, cellGoal, rules, setClass)
    }

    /// Returns nil if the chain needs nothing. Subtracts the visited entries from `budget`.
    func work(on head: ChainHead, _ budget: inout Int) -> ChainWork? {
        budget -= 1
        switch head {
        case .live(let file, let index): return work(onLive: file, index, &budget)
        case .frozen(let id):
            return tree.layers.frozen[id].flatMap { work(onFrozen: $0, &budget) }
        }
    }

    private func work(onFrozen chunk: FrozenChunk, _ budget: inout Int) -> ChainWork? {
        let coding = encoding(of: chunk)
        guard chunk.parent != nil, !isMerged(chunk),
            let job = merge(tree.layer(chunk, length: chunk.length), chunk.parent),
            case .merge(let layers, _) = job
        else { return coding }
        budget -= layers.count
        var work = coding ?? ChainWork(volume: tree.lastVolume(of: chunk.key.inode))
        // A merge into a stripe is a new encoding, which needs an open group.
        guard chunk.stripe == .none || tree.volumes.code(of: work.volume) != nil else {
            return coding
        }
        work.jobs.insert(job, at: 0)
        (work.sets, work.length) = (layers.map(\.set), chunk.length)
        return work
    }

    /// The class of the stripe that an encoding gives a layer; nil if it should stay in replicas.
    package func wantedClass(of layer: ChunkID) -> GroupClass? {
        guard let chunk = tree.layers.frozen[layer] else { return nil }
        if case .groups(let wanted, _)? = encoding(of: chunk)?.target { return wanted }
        return groupClass(of: chunk)
    }

    /// A small chunk stays in replicas, unless its code survives more losses than they do (E21).
    private func isWorthCoding(_ length: UInt32, in volume: VolumeID) -> Bool {
        guard length <= Limits.replicatedChunk else { return true }
        let goal = cellGoal.overridden(by: tree.volumes.goal(of: volume))
        return rules.isUpgraded && tree.volumes.code(of: volume)?.parity ?? 0 > goal.toleratedLosses
    }

    private func groupClass(of chunk: FrozenChunk) -> GroupClass? {
        chunk.stripe == .none ? nil : tree.stripes[chunk.set]?.groupClass
    }

    private func toleratedLosses(of chunk: FrozenChunk) -> Int {
        groupClass(of: chunk)?.code.parity
            ?? cellGoal.overridden(by: setClass(chunk.set).goal).toleratedLosses
    }

    /// A layer that is not cold yet has work without a job.
    private func encoding(of chunk: FrozenChunk) -> ChainWork? {
        guard tree.hasCodes, chunk.parent == nil || rules.isUpgraded else { return nil }
        let (volume, isShared) = tree.owner(of: chunk, rules)
        guard let wanted = tree.volumes.storage(of: volume).groupClass,
            chunk.stripe != .none || isWorthCoding(chunk.length, in: volume),
            wanted != groupClass(of: chunk),
            !isShared || wanted.code.parity >= toleratedLosses(of: chunk)
        else { return nil }
        guard chunk.stamp < tree.volumes.coldBefore(in: volume) else {
            return ChainWork(volume: volume, isWarm: true)
        }
        return ChainWork(
            volume: volume, jobs: [.encode(chunk.key)], sets: [chunk.set], length: chunk.length,
            target: .groups(wanted, length: chunk.length), isMoving: true)
    }

    /// The layers of a chain whose codes can change with its top: the last one, and in a coded
    /// volume also those in replicas.
    func layers(below head: ChainHead, _ budget: inout Int) -> [ChainHead] {
        guard tree.hasCodes else { return [] }
        let first =
            switch head {
            case .live(let file, let index): tree.layers.reference(of: file, index)
            case .frozen(let id): tree.layers.frozen[id]?.parent
            }
        let chain = tree.layers.chain(from: first).map(\.chunk)
        let isCoded = !chain.isEmpty && tree.volumes.code(of: tree.lastVolume(of: head.file)) != nil
        budget -= chain.count
        return chain.filter { $0.parent == nil || isCoded && $0.stripe == .none }.map {
            .frozen($0.key)
        }
    }

    /// Whether a live chunk must be flattened for the sake of one of its layers. A shared layer
    /// with enough redundancy stays, because a copy would only use more space. A stripe whose
    /// volume has given up its code does not stay.
    private func isMisplaced(_ chunk: FrozenChunk, isShared: Bool, in volume: VolumeID) -> Bool {
        let (fixed, wanted) = (tree.volumes.setClass(of: volume), tree.volumes.code(of: volume))
        if encoding(of: chunk)?.target != nil { return false }
        var needed = cellGoal.overridden(by: fixed.goal).toleratedLosses
        if let own = groupClass(of: chunk)?.code {
            needed = min(needed, wanted?.parity ?? needed)
            guard isShared else { return own != wanted }
            let origin = chunk.stripeKey.flatMap { tree.stripes.entries[$0]?.volume } ?? .none
            return own.parity < needed
                || wanted == nil && origin != .none && tree.volumes.code(of: origin) == nil
        }
        return isShared ? toleratedLosses(of: chunk) < needed : setClass(chunk.set) != fixed
    }

    /// The chains above a changed chunk whose jobs can include it.
    func heads(above changed: ChunkID, _ budget: inout Int) -> [ChainHead] {
        var id = changed
        // The count bounds the walk even if a damaged checkpoint contained a cycle.
        for _ in 0..<tree.layers.frozenCount {
            budget -= 1
            guard let referrer = tree.layers.frozen[id]?.soleReferrer else { break }
            guard case .frozen(let child) = referrer else {
                return id == changed ? [referrer] : [.frozen(id), referrer]
            }
            id = child
        }
        return id == changed ? [] : [.frozen(id)]
    }

    func head(of job: LayerJob) -> ChainHead? {
        switch job {
        case .flatten(let file, let index), .freeze(let file, let index): return .live(file, index)
        case .encode(let layer): return .frozen(layer)
        case .rebuild: return nil
        case .merge(let layers, _):
            guard let id = layers.first?.chunk else { return nil }
            return tree.layers.frozen.contains(id) ? .frozen(id) : .live(id.inode, id.index)
        }
    }

    private func work(onLive file: InodeID, _ index: UInt32, _ budget: inout Int) -> ChainWork? {
        guard let slot = tree.inodes.find(file), tree.inodes[slot].kind == .file,
            !tree.inodes[slot].isHidden
        else { return nil }
        let (record, base) = (tree.inodes[slot], tree.layers.reference(of: file, index))
        let top = tree.chunks.chunk(index, of: file, record)
        let wanted = tree.volumes.setClass(of: record.volume)
        let isTopMisplaced = top.map { setClass($0.set) != wanted } ?? false
        var work = ChainWork(volume: record.volume, length: chunkLength(index, size: record.size))
        let isCold =
            top != nil && tree.isCold(slot) && (base == nil || rules.isUpgraded)
            && isWorthCoding(work.length, in: record.volume)
        guard work.length > 0, base != nil || isCold || isTopMisplaced && tree.predatesGoal(slot)
        else { return nil }
        // An orphan can get a link again.
        guard record.links > 0 else { return work }
        if isCold {
            let (groups, length) = (tree.volumes.storage(of: record.volume).groupClass, work.length)
            // A chain gets its other jobs only after the freeze, which must therefore not wait for
            // room.
            if base == nil { work.target = groups.map { .groups($0, length: length) } }
            (work.jobs, work.isMoving) = ([.freeze(file, index: index)], true)
            return work
        }
        let chain = tree.layers.chain(from: base).map { $0.chunk }
        budget -= chain.count
        let unshared = chain.prefix { $0.references == 1 }
        work.isTooDeep = chain.count + 1 >= Limits.refusedDepth
        work.isMoving =
            chain.indices.contains {
                isMisplaced(chain[$0], isShared: $0 >= unshared.count, in: record.volume)
            } || isTopMisplaced && tree.isThawDue(file)
        guard work.isMoving || tree.chunks.cuts[file] == nil else { return work }
        var sources = chain[...]
        if work.isMoving || chain.count >= Limits.flattenedDepth {
            work.jobs = [.flatten(file, index: index)]
        } else {
            // The merge goes first, because only a merge can use the reserve of a full disk.
            if let top, let job = merge(ChunkLayer(top: top, truncation: record.truncation), base) {
                work.jobs.append(job)
            }
            if let base, let first = unshared.first, base.length <= first.length / 4 * 3 {
                work.jobs.append(.flatten(file, index: index))
            } else {
                sources = unshared
            }
        }
        // A misplaced top layer moves after the next barrier.
        guard !work.jobs.isEmpty else { return isTopMisplaced ? work : nil }
        work.sets = sources.map(\.set)
        if let top { work.sets.append(top.set) }
        let changesMedium =
            wanted.medium != nil && work.sets.contains { setClass($0).medium != wanted.medium }
        if work.isMoving, chain.count < Limits.flattenedDepth,
            changesMedium || chain.contains(where: { $0.stripe != .none })
        {
            work.target = .sets(wanted)
        }
        return work
    }

    /// Whether the job of a higher layer includes this one.
    private func isMerged(_ chunk: FrozenChunk) -> Bool {
        let (file, index) = (chunk.key.inode, chunk.key.index)
        guard chunk.references == 1 else { return false }
        guard chunk.children == 0 else { return true }
        return tree.layers.reference(of: file, index)?.chunk == chunk.key
            && tree.top(of: file, index) != nil
    }

    private func merge(_ target: ChunkLayer, _ link: LayerReference?) -> LayerJob? {
        var (layers, next) = ([target], ChunkID?.none)
        for (chunk, length) in tree.layers.chain(from: link) {
            guard chunk.references == 1, layers.count <= Limits.flattenedDepth else {
                next = chunk.key
                break
            }
            layers.append(tree.layer(chunk, length: length))
        }
        return layers.count > 1 ? .merge(layers, next: next) : nil
    }
}

extension FileTree {
    /// The writable chunk of a live file.
    func top(of file: InodeID, _ index: UInt32) -> LayoutChunk? {
        inodes.find(file).flatMap {
            inodes[$0].kind == .file ? chunks.chunk(index, of: file, inodes[$0]) : nil
        }
    }

    /// Whether a file's writable chunks were allocated before the last change of its goal.
    func predatesGoal(_ slot: Int) -> Bool {
        history[slot].content < volumes.goalBarrier(of: inodes[slot].volume)
    }
}
