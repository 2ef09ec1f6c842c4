// Before log format 6, the leader did not void the write permits for the source of a clone. A file
// that might still have some was therefore cloned only within its volume.

import Base

extension FileTree {
    func hasOutlivedPermits(_ source: InodeRecord, for target: Int) -> Bool {
        let since = correctsDates ? max(source.changed, volumes.counters.clockJump) : source.changed
        return source.volume == inodes[target].volume || context.time - since > Footprints.memory
    }
}
