// The steps of the writer, the workers and the reader in the layer model. Each step is one request.

extension LayerModel {
    /// What a primary does with a fill. Returns false if the fill is outdated.
    private func fill(
        _ cells: Cells, into index: Int, truncation: UInt8, needsChunk: Bool = false,
        isConfirmed: Bool = false,
        _ world: inout LayerWorld
    ) -> Bool {
        let layer = world.layers[index]
        if truncation < layer.truncation, holds(.fillCarriesTruncation) { return false }
        if layer.life == .dropped { return false }
        // A set that has forgotten a drop has also passed the worker's record number.
        let mayBeGone = layer.occupied.isEmpty && (!isConfirmed || layer.life == .forgotten)
        if needsChunk, mayBeGone, holds(.fillNeedsChunk) { return false }
        let present = holds(.preparedIsContent) ? layer.occupied : layer.content
        var absent = Cells()
        for block in 0..<2 as Range<UInt8> where !present.has(block: block) {
            absent = absent.filled(from: cells.only(block: block))
        }
        world.layers[index].prepared.append(.fill(absent))
        return true
    }

    // MARK: The writer

    func beginWrite(_ cell: UInt8, _ state: inout State) {
        if holds(.thawPrecedesWrite) { state.world.thaw() }
        state.world.allocate()
        guard let top = state.world.top else { preconditionFailure("allocate makes a top") }
        let inherited = state.world.content(
            from: state.world.layers[top].parent, clips: holds(.fillEndsAtLength)
        ).only(block: cell / 2)
        let needsFill = !inherited.isEmpty && holds(.fillPrecedesDelta)
        state.writer = Writer(
            cell: cell, layer: top, truncation: state.world.truncation,
            step: needsFill ? .fill(inherited) : .write)
    }

    func stepWriter(_ state: inout State) {
        guard let writer = state.writer else { return }
        // A request carries the cuts that its client knows.
        if state.world.cut?.truncation ?? .max <= writer.truncation { state.world.logCut() }
        switch writer.step {
        case .fill(let cells):
            guard fill(cells, into: writer.layer, truncation: writer.truncation, &state.world)
            else { return beginWrite(writer.cell, &state) }
            state.writer?.step = .write
        case .localRead(let source):
            let cells = state.world.layers[source.layer].content.only(block: writer.cell / 2)
            state.writer?.step = .overlay(cells.clipped(to: source.length))
        case .overlay(let cells):
            let isPresent = state.world.layers[writer.layer].occupied.has(block: writer.cell / 2)
            guard isPresent || !cells.isEmpty || !holds(.primaryVerifiesGuess),
                fill(cells, into: writer.layer, truncation: writer.truncation, &state.world)
            else { return beginWrite(writer.cell, &state) }
            fallthrough
        case .write:
            guard writer.truncation >= state.world.layers[writer.layer].truncation else {
                return beginWrite(writer.cell, &state)
            }
            let value = state.writtenValue
            state.world.layers[writer.layer].prepared.append(
                .write(cell: writer.cell, value: value, truncation: writer.truncation))
            state.writer?.step = .acknowledge
        case .acknowledge: state.writer = nil
        }
    }

    // MARK: The workers

    func beginJob(into target: Int, _ skipped: [LayerReference], _ state: inout State) {
        state.left.jobs -= 1
        guard let last = skipped.last else { return }
        state.worker = Worker(
            chain: [LayerReference(layer: target)] + skipped,
            next: state.world.layers[last.layer].parent?.layer, truncation: state.world.truncation,
            maps: Array(repeating: nil, count: skipped.count + 1))
    }

    func stepWorker(_ state: inout State) {
        guard var worker = state.worker else { return }
        state.worker = nil
        let unread =
            holds(.mapsAreReadUpwards)
            ? worker.maps.lastIndex(of: nil) : worker.maps.firstIndex(of: nil)
        if let unread {
            worker.maps[unread] = state.world.layers[worker.chain[unread].layer].content
        } else if worker.hasFilled {
            return bypass(worker, &state.world)
        } else if worker.maps.contains(Cells()), !worker.isConfirmed {
            guard state.world.referenced.contains(worker.target) || !holds(.workerConfirms) else {
                return
            }
            worker.isConfirmed = true
        } else if let blocks = worker.blocks {
            guard
                fill(
                    blocks, into: worker.target, truncation: worker.truncation,
                    needsChunk: true, isConfirmed: worker.isConfirmed, &state.world)
            else { return }
            let layer = state.world.layers[worker.target]
            if layer.life == .forgotten, !layer.occupied.isEmpty {
                state.fault = "a dropped chunk has content again"
            }
            worker.hasFilled = true
        } else {
            guard let blocks = readBlocks(of: worker, state.world) else { return }
            worker.blocks = blocks
        }
        state.worker = worker
    }

    /// The blocks that the target lacks; nil if a layer has lost one that its map listed.
    private func readBlocks(of worker: Worker, _ world: LayerWorld) -> Cells? {
        var blocks = Cells()
        for block in 0..<2 as Range<UInt8> {
            guard let source = worker.maps.firstIndex(where: { $0?.has(block: block) == true }),
                source > 0
            else { continue }
            let reference = worker.chain[source]
            let cells = world.layers[reference.layer].content.only(block: block)
            guard !cells.isEmpty else { return nil }
            let length = holds(.fillEndsAtLength) ? reference.length : Cells.count
            blocks = blocks.filled(from: cells.clipped(to: length))
        }
        return blocks
    }

    private func bypass(_ worker: Worker, _ world: inout LayerWorld) {
        guard world.referenced.contains(worker.target) else { return }
        let wanted = worker.chain.dropFirst().map(\.layer) + (worker.next.map { [$0] } ?? [])
        let chain = world.chain(from: world.layers[worker.target].parent)
        let found = chain.prefix(worker.chain.count).map(\.layer)
        guard found == wanted || !holds(.bypassCompares) else { return }
        let length = holds(.bypassKeepsLength) ? chain.prefix(worker.chain.count).last?.length : nil
        world.layers[worker.target].parent = worker.next.map {
            LayerReference(layer: $0, length: length ?? Cells.count)
        }
        if holds(.bypassAnnounces) { world.announce(worker.target) }
    }

    /// Merges a layer's parent into it.
    func mergeAtOnce(into target: Int, _ world: inout LayerWorld) {
        let chain = world.chain(from: world.layers[target].parent)
        let inherited = world.layers[chain[0].layer].content.clipped(to: chain[0].length)
        world.layers[target].content = world.layers[target].content.filled(from: inherited)
        world.layers[target].parent = chain.dropFirst().first
        world.announce(target)
    }

    // MARK: The reader

    func reader(of cell: UInt8, _ world: LayerWorld) -> Reader {
        Reader(cell: cell, chain: world.chain(from: world.head), truncation: world.truncation)
    }

    func stepReader(fromBackup: Bool, _ state: inout State) {
        guard let current = state.reader else { return }
        var again = reader(of: current.cell, state.world)
        again.allowed = current.allowed
        var value: UInt8 = 0
        if current.position < current.chain.count {
            let reference = current.chain[current.position]
            if reference.layer == state.world.top, let cut = state.world.cut,
                cut.truncation <= current.truncation
            {
                // The read waits for the trim that it carries.
                return state.world.logCut()
            }
            let layer = state.world.layers[reference.layer]
            let cells = fromBackup ? layer.backup : layer.content
            let isUnknown = cells.isEmpty && holds(.readerConfirms)
            if layer.truncation > current.truncation || isUnknown && again.chain != current.chain {
                state.reader = again
                return
            }
            guard cells.has(block: current.cell / 2) else {
                state.reader?.position += 1
                return
            }
            value = cells.clipped(to: reference.length)[current.cell]
        }
        if current.allowed >> value & 1 == 0 { state.fault = "a read returned \(value)" }
        state.reader = nil
    }
}
