// A mount behaves as one of a local disk to programs with signals, to mount(8), and to those who
// keep handles of files.

import Base
import Glibc
import Testing

@Suite(.serialized) struct MountingTests {

    @Test("While a cell is away, SIGKILL ends calls, however many wait, and handled signals none")
    func signals() throws {
        try Cell.with { cell in
            for name in ["f", "g", "h"] { try writeFile("\(cell.mount)/\(name)", [1]) }
            let masters = (1...3).map { "master-\($0)" }
            func signal(_ number: Int32) throws {
                for master in masters { try cell.signal(master, number) }
            }
            let busy = try cell.start(program: "mounting.under_timer")
            try eventually("files are open") { access(cell.folder + "/ready", F_OK) == 0 }
            try signal(SIGSTOP)
            try writeFile(cell.folder + "/go", [])
            try eventually("the timer has interrupted the calls") {
                access(cell.folder + "/interrupted", F_OK) == 0
            }
            let many = try cell.start(program: "mounting.many_readers")
            try eventually("140 threads wait") { access(cell.folder + "/waiting", F_OK) == 0 }
            many.signal(SIGKILL)
            #expect(try many.wait(limit: 30).status == 128 + SIGKILL)
            try signal(SIGCONT)
            #expect(try busy.succeed().output == "")
        }
    }

    @Test("mount(8) mounts, remounts and unmounts a directory; handles outlive a mount and a name")
    func habits() throws {
        try Cell.with { cell in
            let place = cell.folder + "/m n"
            mkdir(place, 0o755)
            for name in ["mount", "umount"] {
                symlink(Cell.program, "\(cell.folder)/\(name).fuse.martlet")
            }
            let helper = cell.folder + "/mount.fuse.martlet"
            let source = cell.path + ":/sub dir"
            mkdir(cell.mount + "/sub dir", 0o755)
            mkdir(cell.mount + "/sub dir/in", 0o755)
            try writeFile(cell.mount + "/sub dir/in/f", [1, 2, 3])
            try run([helper, source, place, "-o", "rw,relatime,_netdev,nofail,user=ann"])
            #expect(try run(["findmnt", "-no", "SOURCE", place]).output == source + "\n")
            let again = try Running([helper, source, place]).wait()
            #expect(again.status == 32 && again.errors.contains("mounted there already"))

            func handle(_ how: String, _ name: String) throws -> String {
                let store = cell.folder + "/handle" + name.replacing("/", with: "-")
                return try cell.check("mounting.handles", how, place, place + name, store).output
            }
            _ = try handle("keep", "/in/f")
            _ = try handle("keep", "/in")
            try run([helper, source, place, "-o", "remount,ro"])
            #expect(open(place + "/g", O_CREAT | O_WRONLY, 0o600) < 0 && errno == EROFS)
            let ignored = try Running([helper, source, place, "-o", "remount,nowriteback"]).wait()
            #expect(ignored.status == 1 && ignored.errors.contains("mount --restart"))
            try run([helper, source, place, "-o", "remount,rw"])
            #expect(rename(place + "/in/f", place + "/g") == 0)
            symlink("m n", cell.folder + "/link")
            try run(["\(cell.folder)/umount.fuse.martlet", cell.folder + "/link"])
            #expect(!readText("/proc/self/mountinfo").contains("m\\040n"))
            try run([helper, source, place])
            #expect(try handle("open", "/in/f") == "3\n")
            #expect(try handle("where", "/in") == place + "/in\n")
            try cell.check("mounting.removed_handles", place)

            // Either of two concurrent commands may take effect first. A new mount must stay.
            let leaving = try Running(["\(cell.folder)/umount.fuse.martlet", place])
            let coming = try Running([helper, source, place]).wait()
            #expect(try leaving.wait().status == 0)
            if coming.status != 0 {
                #expect(coming.status == 32 && coming.errors.contains("mounted there already"))
                try run([helper, source, place])
            }
            #expect(readText("/proc/self/mountinfo").contains("m\\040n"))

            let none = try Running([helper, cell.path + ":/none", cell.folder + "/link"]).wait()
            #expect(none.status == 32 && none.errors.contains("mounted there already"))
            try run(["\(cell.folder)/umount.fuse.martlet", place, "-l"])
            let missing = try Running([helper, cell.path + ":/none", place]).wait()
            #expect(missing.status == 32)
            #expect(missing.errors == "mount.fuse.martlet: /none: No such file or directory\n")
        }
    }

    @Test(
        "umount syncs and returns while a bind mount or a container keeps the file system",
        .enabled(if: geteuid() == 0), arguments: [false, true])
    func mountedElsewhere(inContainer: Bool) throws {
        try Cell.with { cell in
            let (bound, ready) = (cell.folder + "/bound", cell.folder + "/ready")
            mkdir(bound, 0o755)
            let script = "mount --bind \(cell.mount) \(bound) && touch \(ready) && sleep infinity"
            let holder = try Running(
                (inContainer ? ["unshare", "-m"] : []) + ["sh", "-c", script])
            try eventually("the bind mount exists") { access(ready, F_OK) == 0 }
            mkdir(cell.mount + "/new", 0o755)
            try writeFile(cell.mount + "/new/f", Array("unsynced".utf8))

            let outcome = try cell.martlet("umount", cell.mount, "--deadline", "20")
            #expect(outcome.errors.contains("the cell is still mounted at"))
            try expectDurable(cell)
            withExtendedLifetime(holder) {}
        }
    }

    @Test(
        "sync covers the whole mount through the bind mount of a directory or a file",
        .enabled(if: geteuid() == 0), arguments: ["part", "part/file"])
    func boundPart(name: String) throws {
        try Cell.with { cell in
            try cell.shell(
                """
                mkdir mnt/part mnt/new; touch mnt/part/file; cp -r mnt/part part
                unshare -m sh -ec 'mount --bind mnt/\(name) \(name); printf unsynced >mnt/new/f
                    \(Cell.program) sync \(name)'
                """)
            try expectDurable(cell)
        }
    }

    /// Expects that /new/f survives a crash of the mount.
    private func expectDurable(_ cell: Cell) throws {
        try cell.kill("mount")
        for line in try cell.martlet("client", "list").output.split(separator: "\n") {
            let columns = line.split(separator: " ")
            if columns.dropFirst().first == "mount" {
                try cell.martlet("client", "evict", String(columns[0]))
            }
        }
        #expect(try cell.martlet("cat", "/new/f").output == "unsynced")
    }
}
