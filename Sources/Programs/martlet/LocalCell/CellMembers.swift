// Operations on the processes of a cell folder.

import Base
import Glibc
import MartletKit

extension CellFolder {
    /// Takes a chunk server out of the cell, and ends its process; its data stays.
    func forget(_ member: Member) throws(MartletError) {
        var description = try description()
        description.chunkServers.removeAll { $0.name == member.name }
        try write(description)
        _ = Daemon(folder: self, name: member.name).stop(patience: .seconds(5))
    }

    /// Which chunk server has a member's folder; nil: none yet.
    func server(in member: Member) -> ServerID? {
        try? ServerDisks.identity(in: folder(of: member.name))
    }

    /// Keeps a second `up` or `down` of the same folder waiting out; lasts until the process ends.
    func lock() throws(MartletError) {
        guard try LocalFile.lock(directory: path) else {
            throw MartletError(
                .failed, "\(path): another command is changing this cell; repeat this one later")
        }
    }
}
