// The depths by which a restore and a stream order their names.

import Base
import Testing
import VolumeTools

@Test("The depths in a tree are right in any order of the calls", arguments: [0, 16 << 20])
func ancestryDepths(memory: Int) throws {
    func place(in directory: Int) -> NamePlace {
        NamePlace(parent: InodeID(rawValue: UInt64(directory)), name: [1])
    }
    var random = SeededRandom(seed: 4)
    let places = SpillTable<NamePlace>(SpillSpace(memory: memory))
    var depths = [0]
    for directory in 1..<500 {
        let parent = max(0, directory - 1 - random.below(5))
        try places.set(InodeID(rawValue: UInt64(directory)), place(in: parent))
        depths.append(depths[parent] + 1)
    }
    let ancestry = Ancestry(places)
    for directory in depths.map({ _ in random.below(depths.count) }) + [0] {
        #expect(try ancestry.depth(of: place(in: directory)) == depths[directory])
    }
}
