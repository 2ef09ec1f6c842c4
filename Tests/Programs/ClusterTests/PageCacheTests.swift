// The kernel keeps the pages of an unchanged file across opens, and never stale ones (K11).

import Testing

@Suite(.serialized) struct PageCacheTests {
    @Test("Unchanged files stay cached: written, shared, locked, in snapshots and with a key")
    func unchanged() throws { try checkOnTwoMounts("page_cache.unchanged") }

    @Test("A rewrite with the same size and mtime is never read from stale pages")
    func rewritten() throws { try checkOnTwoMounts("page_cache.rewritten") }

    @Test("The synced overwrite of a killed mount is seen, and other files stay cached")
    func killedWriter() throws { try checkOnTwoMounts("page_cache.killed_writer") }
}
