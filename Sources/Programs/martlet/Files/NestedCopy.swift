// Recognizes a recursive copy into its own source, which a mount of the same cell makes possible.

import MartletKit
import VolumeTools

extension Cell {
    /// The path in this cell to which a local path leads through a mount.
    func path(ofMounted local: String) throws(MartletError) -> RemotePath? {
        try MountedPath(local)?.path(in: VolumeService(caller.fileSystem))
    }

    /// Refuses a recursive copy that would find its own output, and never end.
    func requireNoNesting(of source: RemotePath?, in target: RemotePath?) throws(MartletError) {
        guard let source, let target, target.names.count > source.names.count,
            target.names.starts(with: source.names)
        else { return }
        throw MartletError(
            .usage, "cannot copy \(source.text) into itself (\(target.text)); choose another target"
        )
    }
}
