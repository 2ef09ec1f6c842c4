// `martlet settings goal N`: confirmation, the change itself, and its progress.

import Base
import Client
import Glibc
import MartletKit
import Placement
import Wire

struct GoalChange {
    let goal: UInt8
    let fileSystem: FileSystem

    /// Fails unless the change keeps every replica or the operator agrees to it.
    func confirm() throws(MartletError) {
        let current = try attempt("status") { () throws(FileError) in try fileSystem.status() }.goal
        guard goal < current else { return }
        let warning =
            "lowering the goal from \(current) to \(goal) deletes replicas of all existing data"
            + (goal == 1 ? ", and the failure of any disk will then lose files" : "")
        guard isatty(0) == 1 else {
            throw MartletError(
                .refusedAsUnsafe, "\(warning). Nothing was changed; add --yes to confirm")
        }
        write(error: "martlet: \(warning). Continue? [y/N]")
        guard ["y", "yes"].contains(readLine()?.lowercased() ?? "") else {
            throw MartletError(.refusedAsUnsafe, "nothing was changed")
        }
    }

    /// Waits until every set has as many members as the goal and the cell's servers allow.
    func awaitCompletion(_ options: WaitOptions) throws(MartletError) {
        let view = try CellPicture(fileSystem).view
        let servers = Set(view.servers.filter { $0.isUp && !$0.isDraining }.map(\.id.unit)).count
        if servers < goal {
            write(
                error: "martlet: goal \(goal) needs \(goal) chunk servers, and the cell has "
                    + "\(servers) available; the missing replicas are made when more are started")
        }
        guard !options.detach else { return }
        let wanted = min(servers, Int(goal))...Int(goal)
        var printed: String?
        try Waiting.until(options, "settings goal", shownBy: "martlet settings") {
            () throws(MartletError) in
            let picture = try CellPicture(fileSystem)
            guard picture.status.goal == goal else {
                throw MartletError(.failed, "the goal was changed to \(picture.status.goal)")
            }
            let pending = picture.sets.filter { !wanted.contains($0.configuration.members.count) }
            let step = Waiting.Step(
                done: picture.sets.count - pending.count, mark: picture.copied,
                total: picture.sets.count, unit: "sets", blocker: picture.blocker(of: pending),
                left: Waiting.left(
                    bytes: picture.operations.repairBytes, picture.operations.copyRate))
            // A terminal gets a progress bar instead.
            let line = "martlet: goal \(goal): \(step.done) of \(step.total) sets done"
            if isatty(2) == 0, line != printed { write(error: line) }
            printed = line
            return step
        }
    }
}
