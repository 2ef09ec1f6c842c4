// The account of lost data for commands that act on it, and so cannot use a partial one.

package import Base
package import MartletKit
import Platform

extension LostFiles {
    /// Waits until the leader has checked every file. Fails after `patience` without progress.
    package static func complete(_ admin: Admin, patience: Interval) throws(MartletError)
        -> LostFiles
    {
        var (fewest, moved) = (UInt64.max, BootClock.now())
        while true {
            let losses = try LostFiles(admin, all: true)
            guard let progress = losses.progress else { return losses }
            if losses.unchecked < fewest { (fewest, moved) = (losses.unchecked, BootClock.now()) }
            guard BootClock.now() - moved < patience else {
                throw MartletError(
                    .timedOut,
                    "\(progress). Start the chunk servers that are down, follow martlet health, "
                        + "and repeat the command")
            }
            BootClock.sleep(.milliseconds(50))
        }
    }
}
