// Removed files, times, `.snapshots` and a killed mount, as programs on two mounts see them.

import Testing

@Suite(.serialized) struct MountRuleTests {
    @Test("A file is freed despite stale names, stays open without its key's name, and is dated")
    func sharedFiles() throws { try checkOnTwoMounts("mount_rules.shared_files") }

    @Test("A file that another mount resizes shows no padding, and can be mapped (K24, K26)")
    func resizedFile() throws { try checkOnTwoMounts("mount_rules.resized_file") }

    @Test("After one ESTALE, a lookup of the name keeps its file until the kernel forgets it (K25)")
    func contendedName() throws { try checkOnTwoMounts("mount_rules.contended_name") }

    @Test("`.snapshots` is complete, follows its path, and has times, an ACL and locks")
    func snapshotDirectory() throws { try checkOnTwoMounts("mount_rules.snapshot_directory") }

    @Test("A mount that is killed during an invalidation fails its calls, and can be replaced")
    func killedMount() throws { try checkOnTwoMounts("mount_rules.killed_mount") }
}
