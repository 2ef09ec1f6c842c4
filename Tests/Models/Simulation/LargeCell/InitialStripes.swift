// The stripes with which a modelled cell starts, in the volume /coded.

import Base
import FileTree
import MasterState

extension InitialMetadata {
    private static let stripesPerFile = 1_024

    /// Creates the groups of `CellShape.columns`. Each chunk passes through the set `scratch`.
    mutating func addStripes(_ shape: CellShape, _ code: ErasureCode, through scratch: SetID)
        throws(CellFailure)
    {
        let root = try create(.directory, in: .root, Array("coded".utf8))
        try request(.volume(.create(root)))
        let volume = state.tree.volume(of: root)
        try request(.volume(.setStorage(volume, StorageOptions(code: code))))
        var groups: [SetID] = []
        for columns in shape.columns() {
            try apply(.createGroup(GroupClass(code), columns.map(\.primary), replacing: nil))
            groups += repeatElement(SetID(rawValue: state.cluster.lastSet), count: shape.stripes)
        }
        for start in stride(from: 0, to: groups.count, by: Self.stripesPerFile) {
            let batch = groups[start...].prefix(Self.stripesPerFile)
            let file = try create(.file, in: root, Array("stripes-\(start)".utf8))
            for index in 0..<UInt32(batch.count) {
                try request(.allocate(file, first: index, sets: [scratch]))
            }
            let size = UInt64(batch.count * Limits.chunk)
            let end = FileEnd(inode: file, end: size, truncation: 0, modified: .zero)
            try request(.extend([end], numbers: []))
            // A new code makes the file cold.
            for options in [StorageOptions(), StorageOptions(code: code)] {
                try request(.volume(.setStorage(volume, options)))
            }
            try request(.volume(.freezeCold(file)))
            for (index, group) in batch.enumerated() { try encode(file, index, in: group) }
            let first = state.tree.chunks.lastOrder + 1
            try apply(.tick)
            try apply(.confirmDrops(Array(first..<state.tree.chunks.lastOrder + 1)))
        }
    }

    private mutating func encode(_ file: InodeID, _ index: Int, in group: SetID) throws(CellFailure)
    {
        guard let layer = try? state.tree.chain(of: file, index: UInt32(index)).layers.last,
            case .encoding(_, let target) = try request(
                .volume(.beginEncoding(layer.chunk, group: group))), let stripe = target.stripe
        else { throw CellFailure("the initial state begins no encoding") }
        let stored = StoredStripe(layer: layer.chunk, stripe: stripe.id, group: group, numbers: [])
        try request(.volume(.finishEncoding(stored)))
    }
}
