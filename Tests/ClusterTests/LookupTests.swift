// Name leases (K27) and lookups that open (K28), behind a real kernel.

import Testing

@Suite(.serialized) struct LookupTests {
    @Test("An open in a busy directory needs one query, and a numbered create none")
    func counts() throws { try checkOnTwoMounts("lookups.counts") }

    @Test("stat shows current times after a path walk, and an open without a lookup is current")
    func coherence() throws { try checkOnTwoMounts("lookups.coherence") }
}
