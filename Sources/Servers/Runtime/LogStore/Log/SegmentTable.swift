// The segment files of a log and their states. A disk has up to some 100,000 of them, so lookups
// are binary searches and counts are kept up to date.
//
//   unknown -> live or free (at startup)      creating -> free      free <-> live
//   free -> removing -> gone
//
// Invariant: `live` and `free` list exactly the files in these states.

import Base

struct SegmentTable: Sendable {
    private enum State: Hashable, Sendable {
        case unknown, free, creating, removing
        case live(generation: UInt64)
    }
    private struct File: Sendable {
        var number: UInt32
        var state: State
        /// Allocated bytes; fewer than a segment's if a crash interrupted the creation.
        var size: Int
        /// Created in this run and never written.
        var isNew = false
    }

    /// Ascending by number.
    private var files: [File] = []
    /// Ascending.
    private var free: [UInt32] = []
    /// Segments with content, ascending by generation.
    private(set) var live: [LogSegment] = []
    /// The number of files that are being removed.
    private(set) var removing = 0
    /// At most one file is created at a time.
    private(set) var isCreating = false

    init(_ inventory: [DiskFileSize] = []) {
        for file in inventory {
            guard case .segment(let number) = file.file else { continue }
            files.append(File(number: number, state: .unknown, size: file.size))
        }
        files.sort { $0.number < $1.number }
    }

    var count: Int { files.count }
    var isEmpty: Bool { files.isEmpty }
    /// The number of files that are free or being created.
    var unused: Int { free.count + (isCreating ? 1 : 0) }
    var lowestFree: UInt32? { free.first }
    var highestFree: UInt32? { free.last }

    /// Returns nil unless the segment is live.
    func generation(of number: UInt32) -> UInt64? {
        guard let index = index(of: number), case .live(let generation) = files[index].state else {
            return nil
        }
        return generation
    }
    /// The live segments of this and later generations, ascending.
    func live(from generation: UInt64) -> ArraySlice<LogSegment> {
        live[live.sortedIndex(notBelow: { $0.generation < generation })...]
    }

    private func index(of number: UInt32) -> Int? {
        if Int(number) < files.count, files[Int(number)].number == number { return Int(number) }
        let index = files.sortedIndex(notBelow: { $0.number < number })
        return index < files.count && files[index].number == number ? index : nil
    }
    private func existingIndex(of number: UInt32) -> Int {
        guard let index = index(of: number) else { preconditionFailure("an unknown segment") }
        return index
    }

    // Startup

    /// The files whose state is not known yet.
    var unknown: [UInt32] { files.filter { $0.state == .unknown }.map(\.number) }

    func isMeasured(_ number: UInt32) -> Bool {
        files[existingIndex(of: number)].size != DiskFileSize.unmeasured
    }
    mutating func measure(_ number: UInt32, size: Int) {
        files[existingIndex(of: number)].size = size
    }

    /// Makes segments live. Ignores those that are missing, or whose state is already known.
    mutating func keep(_ segments: [LogSegment]) {
        for segment in segments {
            guard let index = index(of: segment.number), files[index].state == .unknown else {
                continue
            }
            files[index].state = .live(generation: segment.generation)
            live.append(segment)
        }
        live.sort { ($0.generation, $0.number) < ($1.generation, $1.number) }
    }
    /// Frees the files that are still unknown. Returns those with fewer than `size` bytes.
    mutating func freeUnknown(size: Int) -> [UInt32] {
        var short: [UInt32] = []
        for index in files.indices where files[index].state == .unknown {
            files[index].state = .free
            free.append(files[index].number)
            if files[index].size < size { short.append(files[index].number) }
        }
        return short
    }

    // Use and reuse

    /// Makes a free file live. Returns whether it has never been written.
    mutating func open(_ segment: LogSegment) -> Bool {
        let index = take(segment.number, as: .live(generation: segment.generation))
        live.insert(segment, at: live(from: segment.generation).startIndex)
        defer { files[index].isNew = false }
        return files[index].isNew
    }
    /// Frees those of the files that are live.
    mutating func release(_ numbers: [UInt32]) {
        guard !numbers.isEmpty else { return }
        for number in numbers where generation(of: number) != nil {
            files[existingIndex(of: number)].state = .free
            free.append(number)
        }
        free.sort()
        live = live.filter { generation(of: $0.number) != nil }
    }

    private mutating func take(_ number: UInt32, as state: State) -> Int {
        let index = existingIndex(of: number)
        precondition(files[index].state == .free, "the segment is not free")
        free.remove(at: free.sortedIndex(notBelow: { $0 < number }))
        files[index].state = state
        return index
    }

    // Creation and removal

    /// Returns the number of the new file: the lowest that is not in use.
    mutating func beginCreating(size: Int) -> UInt32 {
        let index = files.indices.sortedIndex(notBelow: { Int(files[$0].number) == $0 })
        files.insert(File(number: UInt32(index), state: .creating, size: size), at: index)
        isCreating = true
        return UInt32(index)
    }
    mutating func endCreating(_ number: UInt32, exists: Bool) {
        let index = existingIndex(of: number)
        isCreating = false
        guard exists else {
            files.remove(at: index)
            return
        }
        files[index].state = .free
        files[index].isNew = true
        free.insert(number, at: free.sortedIndex(notBelow: { $0 < number }))
    }
    mutating func beginRemoving(_ number: UInt32) {
        _ = take(number, as: .removing)
        removing += 1
    }
    mutating func endRemoving(_ number: UInt32) {
        files.remove(at: existingIndex(of: number))
        removing -= 1
    }
}
