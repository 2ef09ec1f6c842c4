// Lookups in busy directories, behind a real kernel.

import Testing

@Suite(.serialized) struct LookupTests {
    @Test("stat shows current times after a path walk, and an open without a lookup is current")
    func coherence() throws { try checkOnTwoMounts("lookups.coherence") }
}
