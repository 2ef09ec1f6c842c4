// What the operator commands do, as the threads of a simulated program.

import Base
import Client
import ClientAdmin
import ClientSessions
import MartletAdmin
import MartletKit
import Transport
import Wire

extension SimProgram {
    /// The commands use the target only in their messages.
    private var commands: Admin {
        let keys = KeyRing(CellKey(bytes: [UInt8](repeating: 1, count: 32))!)
        return Admin(files, of: CellTarget(cell: ReplicasScenario.cell, keys: keys, masters: []))
    }

    /// The files that `martlet fsck` lists, once the leader has checked all.
    func lostFiles() throws -> [UnreadableFile] {
        let account = try LostFiles(commands, all: true, patience: .seconds(60))
        guard account.unchecked == 0 else { throw FileError.timedOut }
        return account.files
    }

    /// `martlet set accept-loss --all --yes`. Returns false if there was no loss to accept.
    func acceptLosses() throws -> Bool {
        let plans = LossPlan.all(in: try commands.overview(with: [.irregular]))
        // A plan is refused if its set has changed meanwhile. The operator then tries again.
        for plan in plans { _ = try files.admin.operate(plan.operation) }
        return !plans.isEmpty
    }
}
