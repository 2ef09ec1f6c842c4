// Operations on the processes of a cell folder.

import Base
import Glibc
import MartletKit

extension CellFolder {
    /// Removes a chunk server from cell.json and stops its process. Its data is kept.
    func forget(_ member: Member) throws(MartletError) {
        var description = try description()
        description.chunkServers.removeAll { $0.name == member.name }
        try write(description)
        _ = Daemon(folder: self, name: member.name).stop(patience: .seconds(5))
    }

    /// The ID of the chunk server in a member's folder; nil if none has started there.
    func server(in member: Member) -> ServerID? {
        try? ServerDisks.identity(in: folder(of: member.name))
    }

    /// Excludes a concurrent `up` or `down` of this folder. The lock lasts until the process ends.
    func lock() throws(MartletError) {
        guard try LocalFile.lock(directory: path) else {
            throw MartletError(
                .failed, "\(path): another command is changing this cell; repeat this one later")
        }
    }
}
