// What mount(8), umount(8) and fstab say, taken apart.

import Glibc
import Mount
import Testing

@Suite struct OptionTests {
    private func options(_ text: String) -> SystemOptions? {
        var options = SystemOptions()
        for word in text.split(separator: ",") where !options.add(String(word)) { return nil }
        return options
    }

    @Test(
        "Lines as fstab has them are understood",
        arguments: [
            "rw,_netdev,nofail", "rw,noexec,nosuid,nodev,user", "rw,relatime,_netdev",
            "rw,noatime,nodiratime", "strictatime,lazytime,nostrictatime,nolazytime",
            "defaults,user=ann,comment=systemd.automount,x-systemd.requires=network.target",
            "X-mount.mkdir,users,owner,group,noauto,silent,loud,iversion,nomand,uhelper=x",
            "ro,nosuid,nodev,relatime,remount,user_id=0,group_id=0,default_permissions,allow_other",
        ])
    func fstab(_ text: String) {
        #expect(options(text) != nil)
    }

    @Test("What is no option is refused", arguments: ["frobnicate", "r", "relatime=1", "rw "])
    func unknown(_ word: String) {
        #expect(options(word) == nil)
    }

    @Test("The last word on a flag counts; programs get no rights unless it is said")
    func flags() throws {
        #expect(options("")?.flags == UInt(MS_NOSUID | MS_NODEV))
        #expect(options("suid,dev")?.flags == 0)
        #expect(options("ro,rw,noexec,suid,dev")?.flags == UInt(MS_NOEXEC))
        #expect(options("noatime,strictatime,suid,dev")?.flags == UInt(MS_STRICTATIME))
        #expect(options("ro")?.isRemount == false)
        #expect(options("remount,ro")?.isRemount == true)
    }

    @Test("Quoted values keep their commas, and libfuse gets only words that all versions know")
    func library() throws {
        let context = #"context="u:r:t:s0:c1,c2""#
        #expect(SystemOptions.split("ro,,\(context),atime") == ["ro", context, "atime"])
        #expect(SystemOptions.split(#"context="a,ro"#) == nil)
        var options = try #require(self.options("atime"))
        _ = options.add(context)
        #expect(
            options.forLibrary == [
                "rw", "nosuid", "nodev", "exec", "async", #"context="u:r:t:s0:c1\,c2""#,
            ])
    }

    @Test("A remount keeps the flags that it does not name")
    func remount() {
        var options = SystemOptions(shown: ["rw", "nosuid", "noexec", "relatime"])
        let isKnown = options.add("ro")
        #expect(isKnown)
        #expect(options.flags == UInt(MS_NOSUID | MS_NOEXEC | MS_RELATIME | MS_RDONLY))
    }

    @Test("A call by mount(8) or umount(8)")
    func helper() throws {
        let words = ["a,b:/sub dir", "/m n", "-sn", "-v", "-N", "/proc/7/ns/mnt", "-o", "rw,ro"]
        let call = try #require(MountingWords(words + ["-t", "fuse.martlet"]))
        #expect(call.words == ["a,b:/sub dir", "/m n"] && call.options == ["rw,ro"])
        #expect(call.letters == ["s", "n", "v"] && call.namespace == "/proc/7/ns/mnt")
        #expect(MountingWords(["x", "/m", "-oro"])?.options == ["ro"])
        #expect(MountingWords(["/m", "-o"]) == nil && MountingWords(["/m", "-q"]) == nil)
    }

    @Test("Only the words suid and dev, in fstab or after -o, give a mount those privileges")
    func privileges() {
        let fstab = """
            # work:/ /m martlet suid 0 0
            work:/a /other martlet suid,dev 0 0
            work:/ /m\\040n martlet defaults,dev 0 0
            work:/ /m martlet defaults,nosuid 0 0
            """
        func found(_ path: String, _ words: String...) -> [String] {
            MountingWords.privileges(in: ["mount"] + words, fstab: fstab, for: path)
        }
        #expect(found("/m", "-a").isEmpty && found("/m n", "/m n") == ["dev"])
        #expect(found("/x", "-o", "ro,suid") == ["suid"] && found("/x", "-vodev") == ["dev"])
        #expect(found("/x", "--options=suid,dev") == ["suid", "dev"])
        #expect(found("/x", "suid", "/x").isEmpty)
    }

    @Test("A line of mountinfo, with blanks in names")
    func entry() throws {
        let line = """
            46 28 0:41 / /mnt/m\\040n rw,nosuid,relatime shared:5 - fuse.martlet a,b:/sub\\040dir \
            ro,user_id=1000,group_id=0,allow_other
            """
        let entry = try #require(MountEntry(line: line + "\n"))
        #expect(entry.id == 46 && entry.device == "0:41" && entry.path == "/mnt/m n")
        #expect(entry.type == "fuse.martlet" && entry.source == "a,b:/sub dir")
        #expect(entry.owner == 1000 && entry.options == ["rw", "nosuid", "relatime", "ro"])
        #expect(MountEntry(line: "46 28 0:41 / /mnt") == nil)
    }
}
