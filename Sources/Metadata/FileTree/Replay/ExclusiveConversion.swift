// A conversion that began under log format 3. It runs alone, checks every file of the cell that has
// several links, and waits for every session. It keeps these rules after the format is raised.

import Base

enum ExclusiveConversion {
    /// Checks about `limit` links, and begins the refresh after the last one.
    static func checkAllLinks(
        _ state: Conversion, limit: Int, _ census: () -> SessionCensus, _ tree: inout FileTree
    ) {
        let links = tree.homes.entries(from: state.current ?? InodeID(rawValue: 0), limit: limit)
        for link in links where tree.volume(of: link.directory) != state.volume {
            guard let slot = tree.inodes.find(link.key.inode),
                tree.inodes[slot].volume == state.volume
            else { continue }
            guard state.isRemoval else {
                return Conversions.cancel(state, for: link.key.inode, in: link.directory, &tree)
            }
            Conversions.relabel(slot, state.to, &tree)
        }
        let next = links.last.map { InodeID(rawValue: $0.key.inode.rawValue + 1) }
        tree.conversions.resume(state.volume, at: next)
        guard links.count < limit else { return }
        if state.isRemoval { Conversions.relabelOrphans(state, &tree) }
        Conversions.beginRefresh(state, census, &tree)
    }
}
