// Random parts of the messages about lost data.

import Base
import Wire

extension Samples {
    private mutating func anyCase<Value: CaseIterable>() -> Value {
        Array(Value.allCases)[random.below(Value.allCases.count)]
    }

    private mutating func blockSet() -> BlockSet {
        BlockSet(list { $0.random.below(Limits.blocksPerChunk) })
    }

    mutating func probe() -> ChunkProbe {
        var probe = ChunkProbe(LayoutChunk(chunk: chunk(), set: name()), anyCase())
        (probe.length, probe.lostTruncations, probe.aliveBefore) = (number(), 1..<5, name())
        return probe
    }

    mutating func chunkFacts() -> ChunkFacts {
        var facts = ChunkFacts(anyCase())
        (facts.isLonger, facts.firstRecord, facts.manifest) = (flag(), name(), bytes())
        (facts.stored, facts.unreadable) = (blockSet(), blockSet())
        return facts
    }

    mutating func lostRange() -> LostRange {
        var range = LostRange(of: name(), in: name(), offset: number(), length: number(), anyCase())
        (range.path, range.isDeleted) = (bytes(), flag())
        return range
    }
}
