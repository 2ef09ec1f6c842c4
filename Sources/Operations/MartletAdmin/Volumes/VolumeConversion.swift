// Turning a directory into a volume, and back. The masters do it in the background (V9).

import Base
import Client
package import MartletKit
package import VolumeTools
package import Wire

package struct VolumeConversion {
    private let service: VolumeService
    private let path: RemotePath
    private let root: InodeID
    private let isRemoval: Bool

    /// Starts to create a volume, and its directory if that is missing. Joins a conversion of this
    /// directory that is still running.
    package init(creating path: RemotePath, _ service: VolumeService, as owner: Credentials)
        throws(MartletError)
    {
        (self.service, self.path, isRemoval) = (service, path, false)
        var directory: Attributes
        var madeIn: InodeID?
        do throws(MartletError) {
            directory = try service.resolve(path)
        } catch {
            guard error.code == .notFound else { throw error }
            let parent = try service.resolve(RemotePath(names: path.names.dropLast())).inode
            directory = try attempt(path.text) { () throws(FileError) in
                try service.fileSystem.makeNode(
                    parent, path.name, kind: .directory, mode: 0o755, user: owner.user,
                    group: owner.group, device: 0)
            }
            madeIn = parent
        }
        guard directory.kind == .directory else {
            throw MartletError(file: .notDirectory, path.text)
        }
        if directory.inode.isHistorical { throw MartletError(file: .readOnly, path.text) }
        root = directory.inode
        if try status()?.volume.state == .converting { return }
        do throws(MartletError) {
            try service.beginConversion(.create(root), path.text)
        } catch {
            // The removal fails if another client has already added entries.
            if let madeIn { try? service.fileSystem.removeDirectory(madeIn, path.name) }
            throw error
        }
    }

    /// Starts to remove a volume, or joins its running removal.
    package init(removing status: VolumeStatus, _ service: VolumeService) throws(MartletError) {
        let volume = status.volume
        path = RemotePath(names: status.path.pathNames)
        (self.service, root, isRemoval) = (service, volume.root, true)
        if volume.state != .removing { try service.beginConversion(.remove(volume.id), path.text) }
    }

    package func status() throws(MartletError) -> VolumeStatus? {
        try service.list(at: root).volumes.first
    }

    package func progress() throws(MartletError) -> TaskProgress {
        let listing = try service.list(at: root)
        let found = listing.volumes.first
        if !isRemoval, found == nil || found?.volume.state == .removing,
            let conflict = listing.conflict
        {
            throw MartletError(
                .refusedAsUnsafe,
                "\(path.text) cannot become a volume: \(conflict.name) has a hard link outside it. "
                    + "Replace one of the links by a copy")
        }
        guard isRemoval || found != nil else {
            throw MartletError(.failed, "\(path.text): the volume has been removed meanwhile")
        }
        let isDone = isRemoval ? found?.volume.state != .removing : found?.volume.state == .active
        return TaskProgress(
            done: isDone ? 1 : 0, mark: found?.converted ?? 0, total: 1,
            unit: "volumes" + (isDone ? "" : " (\(found?.converted ?? 0) inodes visited)"),
            blocker: found?.awaited.map { "client \($0)" }, left: nil)
    }
}
