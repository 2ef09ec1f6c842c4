// The depths of names in a tree, and work that proceeds by depth.

package import Base

/// Follows one name of each directory upwards. The names must have no cycle.
package struct Ancestry {
    let places: SpillTable<NamePlace>
    /// Consecutive calls mostly concern the same directory.
    private var last: (directory: InodeID?, way: [[UInt8]]) = (nil, [])
    private let depths: SpillTable<UInt64>

    package init(_ places: SpillTable<NamePlace>) {
        (self.places, depths) = (places, SpillTable(places.space))
    }

    /// The names from the topmost known directory down to this one.
    mutating func way(to directory: InodeID) throws -> [[UInt8]] {
        if last.directory == directory { return last.way }
        var (names, current) = ([[UInt8]](), directory)
        while let place = try places[current] {
            names.append(place.name)
            current = place.parent
        }
        last = (directory, names.reversed())
        return last.way
    }

    /// The number of known directories above a name. Each directory is followed only once.
    package func depth(of place: NamePlace) throws -> Int {
        var (passed, current) = ([InodeID](), place.parent)
        while try !depths.contains(current), let parent = try places[current]?.parent {
            passed.append(current)
            current = parent
        }
        var depth = try depths[current] ?? 0
        for directory in passed.reversed() {
            depth += 1
            try depths.set(directory, depth)
        }
        return Int(depth)
    }
}

/// A value with its depth in a tree.
struct AtDepth<Value: Spillable>: Spillable {
    let depth: Int
    let value: Value

    init(_ depth: Int, _ value: Value) { (self.depth, self.value) = (depth, value) }

    var heapBytes: Int { value.heapBytes }
    func encode(into writer: inout ByteWriter) {
        writer.write(Int64(depth))
        value.encode(into: &writer)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(Int(reader.read(Int64.self)), Value(from: &reader))
    }
}

extension SpillList {
    /// Passes the values in order of depth, in batches that each have a single depth.
    func scanLevels<Value>(deepestFirst: Bool = false, _ body: ([Value]) throws -> Void) throws
    where Element == AtDepth<Value> {
        let sign = deepestFirst ? -1 : 1
        try sorted { sign * $0.depth < sign * $1.depth }.scanBatches { batch in
            for level in batch.grouped(by: { sign * $0.depth }) { try body(level.map { $0.value }) }
        }
    }
}
