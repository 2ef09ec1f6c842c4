// Answers the leader's probes (decision 0077). Only a probe for a manifest reads the disk.
import Base
import Blocks
import LogStore
import Replication
import Wire

extension ChunkServerCore {
    mutating func takeProbes(_ frame: Frame, from master: MasterID) {
        guard let probes = try? ProbeRequest(frame).probes else {
            return alarm("invalid probe request from master \(master)")
        }
        var reply = ProbeReply(probes: [], facts: [])
        for probe in probes {
            guard probe.detail == .manifest else {
                reply.probes.append(probe)
                reply.facts.append(facts(for: probe))
                continue
            }
            let (tag, row) = (pending.add(.probe(probe, master)), Int(StripeManifest.block))
            apply(
                store.read(
                    token: tag, set: probe.place.set, chunk: probe.place.chunk,
                    blocks: row..<row + 1))
        }
        if !reply.probes.isEmpty { effects.append(.send(.master(master), reply.frame())) }
    }

    mutating func finishProbe(_ probe: ChunkProbe, _ blocks: [StoredBlock], of master: MasterID) {
        var found = facts(for: probe)
        if case .pieces(let pieces)? = blocks.first, let extent = pieces.last?.extent {
            found.manifest = (try? BlockCodec.decode(extent)) ?? []
        }
        effects.append(.send(.master(master), ProbeReply(probes: [probe], facts: [found]).frame()))
    }

    private func facts(for probe: ChunkProbe) -> ChunkFacts {
        let (set, chunk) = (probe.place.set, probe.place.chunk)
        var facts = ChunkFacts(presence(of: probe))
        if let span = store.span(of: chunk) {
            (facts.isLonger, facts.firstRecord) = (span.end > probe.length, span.firstRecord)
        }
        if probe.detail != .presence {
            (facts.stored, facts.unreadable) = store.blocks(of: chunk, in: set)
        }
        return facts
    }

    private func presence(of probe: ChunkProbe) -> ChunkPresence {
        let (set, chunk) = (probe.place.set, probe.place.chunk)
        guard let index = sets.index(of: set), sets[index].isServing,
            mayServeReads(index, from: .none)
        else { return .unknown }
        if store.isDropped(chunk) { return .deleted }
        guard let cuts = store.truncationOffsets(of: chunk, in: probe.lostTruncations) else {
            return store.remembersDrops(set, from: probe.aliveBefore) ? .unwritten : .absent
        }
        if store.contentEnd(of: chunk, from: 0) >= probe.length { return .complete }
        for cut in cuts where store.contentEnd(of: chunk, from: cut) < probe.length {
            return .truncated
        }
        return .partial
    }
}
