// The state of the layer model: one chunk of one file, as the masters and the replica sets have it.
//
// The chunk has two blocks of two cells. Unlike the other models, this one does not run the product
// code. It checks the protocol of thaws, fills, truncations, merges and reads (V3 to V6).

/// A rule that an exploration can switch off, to show that the model notices.
package enum LayerRule: String, CaseIterable, Sendable {
    case thawPrecedesWrite = "thaw-precedes-write"
    case fillPrecedesDelta = "fill-precedes-delta"
    case primaryVerifiesGuess = "primary-verifies-guess"
    case preparedIsContent = "prepared-is-content"
    case fillCarriesTruncation = "fill-carries-truncation"
    case fillEndsAtLength = "fill-ends-at-length"
    case fillNeedsChunk = "fill-needs-chunk"
    case truncationShortensParent = "truncation-shortens-parent"
    case mapsAreReadUpwards = "maps-are-read-upwards"
    case workerConfirms = "worker-confirms"
    case bypassCompares = "bypass-compares"
    case bypassKeepsLength = "bypass-keeps-length"
    case bypassAnnounces = "bypass-announces"
    case readerConfirms = "reader-confirms"
}

/// Four cells with values from 1 to 15. A cell that nobody wrote is 0.
package struct Cells: Hashable, Sendable {
    static let count: UInt8 = 4
    private var bits: UInt16 = 0

    init(_ values: [UInt8] = []) {
        for (cell, value) in values.enumerated() { self[UInt8(cell)] = value }
    }
    subscript(cell: UInt8) -> UInt8 {
        get { UInt8(bits >> (cell * 4) & 15) }
        set { bits = bits & ~(15 << (cell * 4)) | UInt16(newValue) << (cell * 4) }
    }
    var isEmpty: Bool { bits == 0 }
    func has(block: UInt8) -> Bool { !only(block: block).isEmpty }
    func only(block: UInt8) -> Cells { masked(0xFF << (block * 8)) }
    func clipped(to length: UInt8) -> Cells { masked(~(0xFFFF << (length * 4))) }
    /// Adds the blocks of `lower` that are absent here.
    func filled(from lower: Cells) -> Cells {
        var result = self
        for block in 0..<2 as Range<UInt8> where !has(block: block) {
            result.bits |= lower.only(block: block).bits
        }
        return result
    }
    private func masked(_ mask: UInt16) -> Cells {
        var result = self
        result.bits &= mask
        return result
    }
}

/// A layer, and the number of its cells that are visible.
struct LayerReference: Hashable, Sendable {
    var layer: Int
    var length = Cells.count
}

/// One chunk in its replica set, and its parent at the masters.
struct ModelLayer: Hashable, Sendable {
    enum Record: Hashable, Sendable {
        case fill(Cells)
        case write(cell: UInt8, value: UInt8, truncation: UInt8)
        case trim(ModelCut)
    }
    /// A set remembers a drop only for a while.
    enum Life: Hashable, Sendable { case alive, dropped, forgotten }

    var parent: LayerReference?
    var content = Cells()
    /// The content on a backup that may answer readers. It has every announced record.
    var backup = Cells()
    var prepared: [Record] = []
    /// The highest truncation number of a logged trim.
    var truncation: UInt8 = 0
    var life = Life.alive

    /// The content after all prepared writes, without regard to prepared trims.
    var occupied: Cells {
        prepared.reduce(into: content) { cells, record in
            switch record {
            case .fill(let more): cells = cells.filled(from: more)
            case .write(let cell, let value, _): cells[cell] = value
            case .trim: break
            }
        }
    }
}

struct ModelCut: Hashable, Sendable {
    var truncation: UInt8
    var length: UInt8
}

/// The masters' state, the sets' state, and the content that users expect.
struct LayerWorld: Hashable, Sendable {
    var layers: [ModelLayer] = []
    /// The file's first layer. It is writable if `hasTop`.
    var head: LayerReference?
    var hasTop = false
    var truncation: UInt8 = 0
    /// A truncation of the top layer whose trim is not committed.
    var cut: ModelCut?
    var isThawDue = false
    var snapshot: LayerReference?
    var expected = Cells()
    var expectedInSnapshot = Cells()

    /// A file with `depth` frozen layers, at most 3.
    init(depth: Int) {
        for values in [[1, 2, 3, 4], [5, 6], [0, 0, 7, 8]].prefix(depth) as ArraySlice<[UInt8]> {
            layers.append(ModelLayer(parent: head, content: Cells(values), backup: Cells(values)))
            head = LayerReference(layer: layers.count - 1)
        }
        expected = content(from: head)
    }

    var top: Int? { hasTop ? head?.layer : nil }

    /// The layers from a reference on, each with the shortest length on the way to it.
    func chain(from first: LayerReference?) -> [LayerReference] {
        var chain: [LayerReference] = []
        var next = first
        while var reference = next {
            reference.length = min(reference.length, chain.last?.length ?? Cells.count)
            chain.append(reference)
            next = layers[reference.layer].parent
        }
        return chain
    }

    /// What a chain shows. Each block comes from the first layer that has any of it.
    func content(from first: LayerReference?, clips: Bool = true) -> Cells {
        var (taken, shown) = (Cells(), Cells())
        for reference in chain(from: first) {
            var cells = layers[reference.layer].content
            if reference.layer == top, let cut { cells = cells.clipped(to: cut.length) }
            for block in 0..<2 as Range<UInt8> where !taken.has(block: block) {
                let part = cells.only(block: block)
                shown = shown.filled(from: clips ? part.clipped(to: reference.length) : part)
            }
            taken = taken.filled(from: cells)
        }
        return shown
    }

    var referenced: [Int] { (chain(from: head) + chain(from: snapshot)).map(\.layer) }

    /// The layers below `target`, as far as only the preceding layer refers to each.
    func mergeable(below target: Int) -> [LayerReference] {
        let live = Set(referenced)
        let found = chain(from: layers[target].parent).prefix { reference in
            reference.layer != head?.layer && reference.layer != snapshot?.layer
                && live.count { layers[$0].parent?.layer == reference.layer } == 1
        }
        return Array(found)
    }

    // MARK: The masters

    mutating func thaw() {
        guard isThawDue else { return }
        (isThawDue, hasTop) = (false, false)
        truncation += 1
    }

    mutating func allocate() {
        guard !hasTop else { return }
        layers.append(ModelLayer(parent: head))
        (head, hasTop) = (LayerReference(layer: layers.count - 1), true)
    }

    /// Truncates the file and extends it again.
    mutating func truncate(to length: UInt8, shortensParent: Bool) {
        thaw()
        truncation += 1
        expected = expected.clipped(to: length)
        if length == 0 {
            (head, hasTop) = (nil, false)
        } else if let top {
            cut = ModelCut(truncation: truncation, length: length)
            if shortensParent { layers[top].parent?.shorten(to: length) }
        } else {
            head?.shorten(to: length)
        }
    }

    // MARK: The sets

    /// Logs the pending trim, unless the layer has it.
    mutating func logCut() {
        guard let top, let cut, layers[top].truncation < cut.truncation else { return }
        layers[top].truncation = cut.truncation
        layers[top].prepared.append(.trim(cut))
    }

    /// Commits the oldest prepared record of a layer.
    mutating func commit(in layer: Int) {
        let record = layers[layer].prepared.removeFirst()
        guard layers[layer].life != .dropped else { return }
        switch record {
        case .fill(let cells):
            for cell in 0..<Cells.count where cells[cell] != 0 {
                layers[layer].content[cell] = cells[cell]
            }
        case .write(let cell, let value, let known):
            layers[layer].content[cell] = value
            // A write that does not know of a truncation precedes it.
            let isCut = cut.map { $0.truncation > known && cell >= $0.length } ?? false
            if layer == top, !isCut { expected[cell] = value }
            announce(layer)
        case .trim(let trim):
            layers[layer].content = layers[layer].content.clipped(to: trim.length)
            if cut == trim { cut = nil }
            announce(layer)
        }
    }

    mutating func announce(_ layer: Int) { layers[layer].backup = layers[layer].content }

    mutating func drop(_ layer: Int) {
        layers[layer] = ModelLayer(prepared: layers[layer].prepared, life: .dropped)
    }
}

extension LayerReference {
    mutating func shorten(to limit: UInt8) { length = min(length, limit) }
}
