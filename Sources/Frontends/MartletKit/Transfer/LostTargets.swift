// Keeps an upload from skipping a target that has lost data (L6).

import Base
import Client
import ClientSessions
import Wire

extension TransferOptions {
    /// Only `update` skips a file without reading it.
    func heedingLosses(in fileSystem: FileSystem) throws(MartletError) -> TransferOptions {
        guard update, !fileSystem.masters.isLeaderOutdated else { return self }
        let reply = try attempt("lost files") { () throws(FileError) in
            try fileSystem.ask(.lostFiles)
        }
        var options = self
        // Without a complete list, only reading a target shows that it is intact.
        if case .lostFiles(let files?) = reply {
            options.lostFiles = Set(files)
        } else {
            options.update = false
        }
        return options
    }
}
