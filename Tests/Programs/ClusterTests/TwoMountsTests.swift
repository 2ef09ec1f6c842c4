// What programs on two mounts of one cell see of each other's files while they have them open.

import Glibc
import Testing

@Suite(.serialized) struct TwoMountsTests {
    @Test("A file that stays open shows the new content soon, and never one that was not there")
    func openFile() throws { try checkOnTwoMounts("two_mounts.open_file") }

    @Test("A slow read that a truncation overtakes returns no zeros beyond the new end")
    func shrinking() throws { try checkOnTwoMounts("two_mounts.shrinking") }

    @Test("A file has its content wherever it gets a name")
    func names() throws { try checkOnTwoMounts("two_mounts.names") }

    @Test("What both read is changed at once for both, and stays for who has it open")
    func copies() throws { try checkOnTwoMounts("two_mounts.copies") }

    @Test("What was written last is read, also where the kernel is lent what is around a page")
    func scattered() throws { try checkOnTwoMounts("two_mounts.scattered") }

    @Test("In a folder that is gone are no names, and it has no links; rm -rf twice at once works")
    func removedFolder() throws { try checkOnTwoMounts("two_mounts.removed_folder") }

    @Test("Who loses a race to create a file opens it only where its mode lets him")
    func createRace() throws { try checkOnTwoMounts("two_mounts.create_race") }

    @Test("A removed file stays usable through a kernel reference, and has one lock holder")
    func removedWhileReferenced() throws {
        try checkOnTwoMounts("two_mounts.removed_while_referenced")
    }

    @Test("A directory that another mount moved can be renamed, also while it is in use")
    func movedDirectory() throws { try checkOnTwoMounts("two_mounts.moved_directory") }

    @Test("Buffered and mapped writes do not overwrite another mount's later truncation (K20)")
    func truncationAfterWrites() throws {
        try checkOnTwoMounts("two_mounts.truncation_after_writes")
    }

    @Test("An open directory that another mount has removed accepts changes of attributes")
    func removedDirectory() throws { try checkOnTwoMounts("two_mounts.removed_directory") }

    @Test("Appends and plain writes follow what another mount wrote before the open (K20)")
    func appendsAndWrites() throws { try checkOnTwoMounts("two_mounts.appends_and_writes") }

    @Test("The next lock holder sees mapped stores, and writes from before a downgrade")
    func writesUnderLocks() throws { try checkOnTwoMounts("two_mounts.writes_under_locks") }

    @Test("Dirty mapped pages count as data for SEEK_DATA, SEEK_HOLE and st_blocks")
    func mappedHoles() throws { try checkOnTwoMounts("two_mounts.mapped_holes") }

    @Test(
        "Only an access ACL from an owner outside the group clears set-gid",
        .enabled(if: geteuid() == 0))
    func accessListsAndSetGID() throws {
        try checkOnTwoMounts("two_mounts.access_lists_and_set_gid")
    }
}
