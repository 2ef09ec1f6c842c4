// The chunk servers of the fake cell. All of them share what is stored.

import Base
import Synchronization
import Wire

extension FakeCell {
    func chunkServer(_ index: Int, _ frame: Frame) -> [Frame] {
        switch frame.kind {
        case .writeRequest:
            guard let request = try? WriteRequest(frame) else { return [] }
            return state.withLock { state in
                state.writeRequests += 1
                let status = write(index, request, &state)
                if state.faults.losesWriteReply?(request) == true { return [] }
                let epoch = state.epochs[request.context.set] ?? Epoch(rawValue: 1)
                return [WriteReply(status: status, epoch: epoch, number: .none).frame()]
            }
        case .overlayWrite:
            guard let request = try? OverlayWrite(frame) else { return [] }
            // These servers fill no block themselves, so the client sends a separate fill.
            let status = state.withLock { state in
                let extent = request.write.extents[0]
                let block = FakeState.Block(chunk: extent.chunk, block: extent.block)
                return state.blocks[block] == nil ? .damaged : write(index, request.write, &state)
            }
            return [WriteReply(status: status, epoch: Epoch(rawValue: 1), number: .none).frame()]
        case .fillRequest:
            guard let request = try? FillRequest(frame) else { return [] }
            let status = state.withLock { fill(request.write, &$0) }
            return [WriteReply(status: status, epoch: Epoch(rawValue: 1), number: .none).frame()]
        case .readRequest:
            guard let request = try? ReadRequest(frame) else {
                guard state.withLock({ $0.faults.diskLatency }) != nil else { return [] }
                return [Self.refusal(.invalid, .none)]
            }
            return state.withLock { state in
                state.reads += 1
                if request.count > 0 { state.dataReads.append((index, request)) }
                if state.faults.ignoresRead?(index) == true { return [] }
                return read(index, request, &state)
            }
        case .pageRequest:
            guard let request = try? PageRequest(frame) else { return [] }
            return state.withLock { state in
                if state.faults.ignoresRead?(index) == true { return [] }
                var frames = read(index, request.read, &state)
                if frames.count == 1, var reply = try? ReadReply(frames[0]),
                    let pieces = PageRequest.narrow(reply.pieces, to: request.pages)
                {
                    (reply.pieces, reply.blocks) = (pieces, 0)
                    frames = [reply.frame()]
                }
                state.pageReplies.append(frames.reduce(0) { $0 + $1.payloadLength })
                return frames
            }
        default: return []
        }
    }

    private static func refusal(_ status: ChunkStatus, _ epoch: Epoch) -> Frame {
        ReadReply(status: status, epoch: epoch, number: .none, blocks: 0, isLast: true, pieces: [])
            .frame()
    }

    private func write(
        _ index: Int, _ request: WriteRequest, _ state: inout FakeState
    ) -> ChunkStatus {
        if let status = state.faults.write?(request) { return status }
        let configuration = view(request.context.set, state).configuration
        guard request.context.epoch == configuration.epoch else { return .staleEpoch }
        guard configuration.primary.rawValue == UInt64(index + 1) else { return .notPrimary }
        guard state.sessions.contains(request.context.session) else { return .fenced }
        let chunks = Set(request.extents.map(\.chunk))
        precondition(chunks.count == 1 || request.context.cuts.isEmpty)
        for chunk in chunks where request.context.truncation < state.truncations[chunk] ?? 0 {
            return .outdated
        }
        state.check(request)
        var number = request.sequence
        for extent in request.extents {
            let key = FakeState.Number(
                session: request.context.session, number: number, set: request.context.set)
            number = number.next
            guard state.written.insert(key).inserted else { continue }
            state.writes += 1
            if state.dropped.contains(extent.chunk) { continue }
            let block = FakeState.Block(chunk: extent.chunk, block: extent.block)
            if extent.length == UInt32(Limits.block) { state.blocks[block] = [] }
            state.blocks[block, default: []].append(
                FakeState.Stored(extent: extent, visible: extent.length))
        }
        return .done
    }

    private func read(
        _ index: Int, _ request: ReadRequest, _ state: inout FakeState
    ) -> [Frame] {
        let configuration = view(request.context.set, state).configuration
        func refuse(_ status: ChunkStatus) -> [Frame] {
            [Self.refusal(status, configuration.epoch)]
        }
        if let status = state.faults.read?(index, request) { return refuse(status) }
        guard request.context.epoch == configuration.epoch else { return refuse(.staleEpoch) }
        let isPrimary = configuration.primary.rawValue == UInt64(index + 1)
        guard isPrimary || request.backupFrom != nil else { return refuse(.notPrimary) }
        if request.context.truncation < state.truncations[request.chunk] ?? 0 {
            return refuse(.outdated)
        }
        var frames: [Frame] = []
        var pieces: [Piece] = []
        var bytes = 0
        var answered: UInt16 = 0
        for block in request.block..<request.block + request.count {
            let key = FakeState.Block(chunk: request.chunk, block: block)
            let stored = state.blocks[key] ?? []
            let size = stored.reduce(0) { $0 + $1.extent.payload.count }
            let isFull = bytes + size > Limits.framePayload
            if answered > 0, isFull || answered >= state.faults.blocksPerReply { break }
            for item in stored {
                var extent = item.extent
                if state.faults.damaged.contains(index) {
                    var payload = Array(extent.payload)
                    payload[payload.count / 2] ^= 4
                    extent.payload = payload[...]
                }
                // A block with many extents takes several frames.
                if bytes + extent.payload.count > Limits.framePayload {
                    frames.append(
                        ReadReply(
                            status: .done, epoch: configuration.epoch, number: .none, blocks: 0,
                            isLast: false, pieces: pieces
                        ).frame())
                    pieces = []
                    bytes = 0
                }
                pieces.append(Piece(extent: extent, visible: item.visible))
                bytes += extent.payload.count
            }
            answered += 1
        }
        frames.append(
            ReadReply(
                status: .done, epoch: configuration.epoch,
                number: RecordNumber(rawValue: UInt64(state.writes)), blocks: answered,
                isLast: true, pieces: pieces,
                stored: request.count == 0 ? blockMap(of: request.chunk, state) : []
            ).frame())
        return frames
    }
}
