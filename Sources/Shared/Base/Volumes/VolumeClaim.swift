// A session's announcement of a clone, a restore or a receive, which take many changes (V20).

/// A session has at most one claim. The files that it removes meanwhile are not kept as deleted
/// files if they are its own temporary files, or a snapshot has them.
package enum VolumeClaim: Hashable, Coded {
    /// The session builds a tree of size `need` for this name. The masters set `isSquashed`.
    case clone(NamePlace, need: VolumeUsage, isSquashed: Bool = false)
    /// The session replaces the tree of a volume. Quotas apply to its `result`, and not to the
    /// steps. The snapshot `source` cannot be removed meanwhile. Only operators may claim it.
    case rewrite(VolumeID, result: VolumeUsage = .zero, source: BarrierNumber = .none)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .clone(let place, let need, let isSquashed):
            writer.put(tag: 1, place, need, isSquashed)
        case .rewrite(let volume, let result, let source):
            writer.put(tag: 2, volume, result, source)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .clone(reader.get(), need: reader.get(), isSquashed: reader.get())
        case 2: self = try .rewrite(reader.get(), result: reader.get(), source: reader.get())
        case let tag: throw .invalid(field: "volume claim", value: UInt64(tag))
        }
    }
}
