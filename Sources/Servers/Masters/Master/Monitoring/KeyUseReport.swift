// The leader's metadata requests by key, each with the volume that contains the key's directory.

import Base
import FileTree
import MasterState
import Wire

struct KeyUseReport {
    let usage: ClientUse
    let metadata: MasterState

    /// The first page starts with the cell key.
    func keyUse(after last: UInt64?, count: Int) -> [KeyUse] {
        let cellKey = KeyUse(id: 0, name: "", volume: .none, requests: usage.requests(ofKey: 0))
        let head = last == nil ? [cellKey] : []
        let keys = metadata.keys.clientKeys(after: last ?? 0, count: count - head.count)
        return head
            + keys.map {
                KeyUse(
                    id: $0.id, name: $0.name, volume: metadata.tree.volume(of: $0.root),
                    requests: usage.requests(ofKey: $0.id))
            }
    }

    /// A key has no series until its first request.
    func measures(_ scope: MeasureScope) -> [Measure] {
        let used = keyUse(after: nil, count: .max).filter { $0.requests > 0 }
        guard scope == .all else {
            return used.map {
                let id = MeasureLabel(keyID: $0.id)
                return Measure(
                    .keyRequests, $0.requests, MeasureLabel("key", $0.id == 0 ? "" : id.value), id,
                    $0.volume == .none
                        ? MeasureLabel("volume", "") : MeasureLabel(volume: $0.volume))
            }
        }
        let volumes = Set(used.map(\.volume)).compactMap { metadata.tree.volumes[$0] }
        let paths = metadata.tree.paths(of: volumes.map(\.root), limit: Limits.symlinkTarget)
        var labels: [VolumeID: MeasureLabel] = [:]
        for (volume, path) in zip(volumes, paths) {
            labels[volume.id] = MeasureLabel(
                volume: volume.id, path: path.isEmpty ? [UInt8(ascii: "/")] : path)
        }
        return used.map {
            Measure(
                .keyRequests, $0.requests, MeasureLabel("key", $0.name), MeasureLabel(keyID: $0.id),
                labels[$0.volume] ?? MeasureLabel("volume", ""))
        }
    }
}
