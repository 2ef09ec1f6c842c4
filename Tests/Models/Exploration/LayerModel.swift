// All interleavings of a writer, a truncating client, snapshots, two layer workers and a reader on
// one chunk. `LayerWorld` has the state of the servers.
//
// Invariants:
//  1. The file and its snapshot show the content that users expect.
//  2. A read returns a value that the cell had while the read lasted.
//  3. A merge does not revive a dropped chunk.

/// How often each thing happens in one run.
package struct LayerScope: Hashable, Sendable {
    /// The frozen layers at the start, from 1 to 3.
    package var depth = 2
    package var writes = 1
    package var truncations = 1
    package var snapshots = 1
    package var jobs = 1
    /// Merges by a second worker, each of which is one step.
    package var otherMerges = 0
    package var reads = 1
    package var broken: LayerRule?

    package init() {}
}

package struct LayerModel: Explorable {
    struct Writer: Hashable, Sendable {
        enum Step: Hashable, Sendable {
            case fill(Cells)
            /// The primary reads the block from the layer that the writer has guessed.
            case localRead(LayerReference)
            /// The primary numbers the fill, which may be empty, together with the write.
            case overlay(Cells)
            case write, acknowledge
        }
        var cell: UInt8
        var layer: Int
        var truncation: UInt8
        var step: Step
    }

    struct Worker: Hashable, Sendable {
        /// The target, followed by the layers to skip.
        var chain: [LayerReference]
        var next: Int?
        var truncation: UInt8
        /// The content of each layer when its block map was read.
        var maps: [Cells?]
        /// Nil until the blocks are read.
        var blocks: Cells?
        var hasFilled = false
        /// The masters have confirmed the target after an empty map.
        var isConfirmed = false
        var target: Int { chain[0].layer }
    }

    struct Reader: Hashable, Sendable {
        var cell: UInt8
        var chain: [LayerReference]
        var truncation: UInt8
        var position = 0
        /// A bit for each value that the cell has had since the read began.
        var allowed: UInt16 = 0
    }

    package struct State: Hashable, Sendable {
        var world: LayerWorld
        /// What may still happen.
        var left: LayerScope
        var writer: Writer?
        var worker: Worker?
        var reader: Reader?
        var fault: String?

        /// Each write has its own value.
        var writtenValue: UInt8 { 9 + UInt8(left.writes) }
    }

    package enum Action: Sendable {
        case write(cell: UInt8)
        case overlayWrite(cell: UInt8)
        case truncate(to: UInt8)
        case snapshot, removeSnapshot, logCut
        case commit(layer: Int)
        case drop(layer: Int)
        case forgetDrop(layer: Int)
        case flatten
        case merge(into: Int, count: Int)
        case otherMerge(into: Int)
        case read(cell: UInt8)
        case writerStep, workerStep
        case readerStep(fromBackup: Bool)
    }

    let scope: LayerScope

    package init(_ scope: LayerScope) { self.scope = scope }

    package var size: String { "\(scope)" }
    package func describe(_ action: Action) -> String { "\(action)" }
    package func start() -> State { State(world: LayerWorld(depth: scope.depth), left: scope) }
    func holds(_ rule: LayerRule) -> Bool { scope.broken != rule }

    package func digest(of state: State) -> UInt128 { hashDigest(of: state) }

    package func fault(of state: State) -> String? {
        let world = state.world
        if world.content(from: world.head) != world.expected { return "the file has changed" }
        if world.content(from: world.snapshot) != world.expectedInSnapshot {
            return "the snapshot has changed"
        }
        return state.fault
    }

    package func expand(_ state: State, _ found: (Action, State, String?) -> Void) {
        for action in actionsOfClients(state) + actionsOfServers(state) {
            var next = state
            perform(action, &next)
            if let cell = next.reader?.cell {
                next.reader?.allowed |= 1 << next.world.expected[cell]
            }
            // A concurrent write may be seen even if a truncation then removes it.
            if let cell = next.writer?.cell, cell == next.reader?.cell {
                let value = next.writtenValue
                next.reader?.allowed |= 1 << value
            }
            found(action, next, nil)
        }
    }

    private func actionsOfClients(_ state: State) -> [Action] {
        let (world, left) = (state.world, state.left)
        var actions: [Action] = []
        if let writer = state.writer {
            // It waits for the reply to its last request.
            if world.layers[writer.layer].prepared.isEmpty || writer.step != .acknowledge {
                actions.append(.writerStep)
            }
        } else if left.writes > 0 {
            actions += [.write(cell: 0), .write(cell: 3)]
            actions += [.overlayWrite(cell: 0), .overlayWrite(cell: 3)]
        }
        if left.truncations > 0, world.cut == nil {
            actions += [.truncate(to: 0), .truncate(to: 1), .truncate(to: 3)]
        }
        // A barrier waits for the write lease and for pending truncations.
        if left.snapshots > 0, world.snapshot == nil, state.writer == nil, world.cut == nil {
            actions.append(.snapshot)
        }
        if world.snapshot != nil { actions.append(.removeSnapshot) }
        if state.reader != nil {
            actions += [.readerStep(fromBackup: false), .readerStep(fromBackup: true)]
        } else if left.reads > 0 {
            actions += [.read(cell: 1), .read(cell: 3)]
        }
        return actions
    }

    private func actionsOfServers(_ state: State) -> [Action] {
        let (world, referenced) = (state.world, state.world.referenced)
        let mayStart = state.worker == nil && state.left.jobs > 0
        var actions: [Action] = world.cut == nil ? [] : [.logCut]
        for (index, layer) in world.layers.enumerated() {
            if !layer.prepared.isEmpty { actions.append(.commit(layer: index)) }
            if !referenced.contains(index) {
                if layer.life == .alive { actions.append(.drop(layer: index)) }
                // Only a worker can be as late as that.
                if layer.life == .dropped, layer.prepared.isEmpty, state.writer == nil,
                    state.worker?.target == index
                {
                    actions.append(.forgetDrop(layer: index))
                }
            } else if !world.mergeable(below: index).isEmpty {
                for count in 1...world.mergeable(below: index).count where mayStart {
                    actions.append(.merge(into: index, count: count))
                }
                if state.left.otherMerges > 0, layer.prepared.isEmpty, world.cut == nil {
                    actions.append(.otherMerge(into: index))
                }
            }
        }
        if mayStart, world.head != nil { actions.append(.flatten) }
        if let worker = state.worker,
            !worker.hasFilled || world.layers[worker.target].prepared.isEmpty
        {
            actions.append(.workerStep)
        }
        return actions
    }

    private func perform(_ action: Action, _ state: inout State) {
        switch action {
        case .write(let cell):
            state.left.writes -= 1
            beginWrite(cell, &state)
        case .overlayWrite(let cell):
            perform(.write(cell: cell), &state)
            if let below = state.world.chain(from: state.world.head).dropFirst().first {
                state.writer?.step = .localRead(below)
            }
        case .truncate(let length):
            state.left.truncations -= 1
            state.world.truncate(to: length, shortensParent: holds(.truncationShortensParent))
        case .snapshot:
            state.left.snapshots -= 1
            state.world.snapshot = state.world.head
            state.world.expectedInSnapshot = state.world.expected
            state.world.isThawDue = true
        case .removeSnapshot:
            (state.world.snapshot, state.world.expectedInSnapshot) = (nil, Cells())
        case .logCut: state.world.logCut()
        case .commit(let layer): state.world.commit(in: layer)
        case .drop(let layer): state.world.drop(layer)
        case .forgetDrop(let layer): state.world.layers[layer].life = .forgotten
        case .flatten:
            state.world.thaw()
            state.world.allocate()
            let chain = state.world.chain(from: state.world.head)
            beginJob(into: chain[0].layer, Array(chain.dropFirst()), &state)
        case .merge(let target, let count):
            beginJob(
                into: target, Array(state.world.mergeable(below: target).prefix(count)), &state)
        case .otherMerge(let target):
            state.left.otherMerges -= 1
            mergeAtOnce(into: target, &state.world)
        case .read(let cell):
            state.left.reads -= 1
            state.reader = reader(of: cell, state.world)
        case .writerStep: stepWriter(&state)
        case .workerStep: stepWorker(&state)
        case .readerStep(let fromBackup): stepReader(fromBackup: fromBackup, &state)
        }
    }
}
