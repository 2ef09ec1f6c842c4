// Scans the live files for those below their goal (V12).

package import Base

extension FileTree {
    /// The most inodes and chunks that one page visits, and the most files that it returns.
    private static let goalPage = (visits: 16_384, files: 64)

    /// One page of the files from slot `first` on. `goal` returns the fixed goal of a set, or 0.
    package func goalShortfalls(from first: UInt64, cellGoal: Redundancy, goal: (SetID) -> UInt8)
        -> (files: [GoalShortfall], next: UInt64?)
    {
        guard hasVolumes else { return ([], nil) }
        func redundancy(of set: SetID) -> Redundancy { cellGoal.overridden(by: goal(set)) }
        var (slot, left) = (max(1, Int(clamping: first)), Self.goalPage.visits)
        var (files, found) = ([InodeID](), [GoalShortfall]())
        while slot <= inodes.lastSlot, left > 0, found.count < Self.goalPage.files {
            defer { (slot, left) = (slot + 1, left - 1) }
            let (record, file) = (inodes[slot], inodes.id(slot))
            guard record.kind == .file, record.links > 0 else { continue }
            let own = layout(slot, first: 0, count: .max).chunks
                .filter { chunkLength($0.chunk.index, size: record.size) > 0 }.map {
                    redundancy(of: $0.set)
                }
            let frozen = layers.references(of: file).flatMap { reference in
                layers.chain(from: reference.target).filter { $0.chunk.stripe == .none }
                    .map { redundancy(of: $0.chunk.set) }
            }
            left -= own.count + frozen.count
            let wanted = cellGoal.overridden(by: volumes.goal(of: record.volume))
            guard let fewest = (own + frozen).min(), fewest < wanted else { continue }
            let isMoving = own.allSatisfy { $0 >= wanted } || predatesGoal(slot)
            files.append(file)
            found.append(
                GoalShortfall(
                    volume: record.volume, replicas: UInt8(fewest.members),
                    goal: UInt8(wanted.members), isMoving: isMoving))
        }
        for (index, path) in paths(of: files, limit: Limits.symlinkTarget).enumerated() {
            found[index].path = path
        }
        return (found, slot <= inodes.lastSlot ? UInt64(slot) : nil)
    }

}
