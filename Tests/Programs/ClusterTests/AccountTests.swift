// Quotas of owners, totals of directories and the history of changes, with real mounts and users.

import Glibc
import Testing

@Suite(.serialized, .enabled(if: geteuid() == 0, "needs root")) struct AccountTests {
    @Test("Quotas hold, totals equal a walk, and a follower misses no change")
    func accounts() throws { try checkOnTwoMounts("accounts.everything") }
}
