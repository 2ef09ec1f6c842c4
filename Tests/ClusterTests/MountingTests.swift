// A mount behaves as one of a local disk to programs with signals, to mount(8), and to those who
// keep handles of files.

import Base
import Glibc
import Testing

@Suite(.serialized) struct MountingTests {
    /// One process for each call, made while the cell is away and a timer ticks. Straight to the C
    /// library, because Python repeats what was interrupted.
    private static let underTimer = """
        import ctypes, os, signal, sys, time
        c = ctypes.CDLL(None, use_errno=True); d, here = os.fsencode(sys.argv[1]), sys.argv[2]
        f, g = (os.open(d + name, os.O_RDWR) for name in (b'/f', b'/g'))
        os.mkdir(d + b'/a'); os.pwrite(f, b'x' * 9, 1 << 27)
        calls = (('fsync', f), ('mkdir', d + b'/m', 448), ('rename', d + b'/a', d + b'/b'),
                 ('ftruncate', g, 5), ('access', d + b'/g', 0), ('unlink', d + b'/h'))
        open(here + '/ready', 'w').close()
        while not os.path.exists(here + '/go'): time.sleep(0.01)
        for name, *a in calls:
            if os.fork(): continue
            signal.signal(signal.SIGALRM, lambda *_: None)
            signal.siginterrupt(signal.SIGALRM, False)
            signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
            if getattr(c, name)(*a) < 0: print(name, os.strerror(ctypes.get_errno()), flush=True)
            os._exit(0)
        for _ in calls: os.wait()
        """
    private static let manyReaders = """
        import os, sys, threading
        for _ in range(140): threading.Thread(target=os.stat, args=(sys.argv[1] + '/f',)).start()
        """

    @Test("While a cell is away, SIGKILL ends calls, however many wait, and handled signals none")
    func signals() throws {
        try Cell.with { cell in
            for name in ["f", "g", "h"] { try writeFile("\(cell.mount)/\(name)", [1]) }
            let masters = (1...3).map { "master-\($0)" }
            func signal(_ number: Int32) throws {
                for master in masters { try cell.signal(master, number) }
            }
            let busy = try Running(["python3", "-c", Self.underTimer, cell.mount, cell.folder])
            try eventually("files are open") { access(cell.folder + "/ready", F_OK) == 0 }
            try signal(SIGSTOP)
            try writeFile(cell.folder + "/go", [])
            let many = try Running(["python3", "-c", Self.manyReaders, cell.mount])
            try eventually("140 threads wait") {
                readText("/proc/\(many.pid)/status").contains("Threads:\t141")
            }
            usleep(500_000)
            many.signal(SIGKILL)
            #expect(try many.wait(limit: 30).status == 128 + SIGKILL)
            try signal(SIGCONT)
            #expect(try busy.wait().output == "")
        }
    }

    /// Keeps a handle of a file in another, or opens the file by it.
    private static let handles = """
        import ctypes, os, sys
        c = ctypes.CDLL(None, use_errno=True); how, mount, file, place = sys.argv[1:]
        h = ctypes.create_string_buffer(136); h[0] = 128; i = ctypes.c_int()
        if how == 'keep':
            assert not c.name_to_handle_at(-100, os.fsencode(file), h, ctypes.byref(i), 0)
            open(place, 'wb').write(h.raw)
        else:
            h.raw = open(place, 'rb').read()
            f = c.open_by_handle_at(os.open(mount, os.O_RDONLY), h, os.O_RDONLY)
            if f < 0: sys.exit(os.strerror(ctypes.get_errno()))
            print(os.stat(f).st_size if how == 'open' else os.readlink('/proc/self/fd/%d' % f))
        """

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
                let words = ["python3", "-c", Self.handles, how, place, place + name]
                return try run(words + [cell.folder + name.replacing("/", with: "-")]).output
            }
            _ = try handle("keep", "/in/f")
            _ = try handle("keep", "/in")
            try run([helper, source, place, "-o", "remount,ro"])
            #expect(open(place + "/g", O_CREAT | O_WRONLY, 0o600) < 0 && errno == EROFS)
            try run([helper, source, place, "-o", "remount,rw"])
            #expect(rename(place + "/in/f", place + "/g") == 0)
            symlink("m n", cell.folder + "/link")
            try run(["\(cell.folder)/umount.fuse.martlet", cell.folder + "/link"])
            #expect(!readText("/proc/self/mountinfo").contains("m\\040n"))
            try run([helper, source, place])
            #expect(try handle("open", "/in/f") == "3\n")
            #expect(try handle("where", "/in") == place + "/in\n")

            // Two commands in a row, of which the second is quick.
            let leaving = try Running(["\(cell.folder)/umount.fuse.martlet", place])
            try run([helper, source, place])
            #expect(try leaving.wait().status == 0)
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
            let script = "mount --bind \(cell.mount) \(bound) && touch \(ready) && sleep 60"
            let holder = try Running(
                (inContainer ? ["unshare", "-m"] : []) + ["sh", "-c", script])
            try eventually("the bind mount exists") { access(ready, F_OK) == 0 }
            mkdir(cell.mount + "/new", 0o755)
            try writeFile(cell.mount + "/new/f", Array("unsynced".utf8))

            let outcome = try cell.martlet("umount", cell.mount, "--deadline", "20")
            #expect(outcome.errors.contains("the cell is still mounted at"))
            try cell.kill("mount")
            for line in try cell.martlet("client", "list").output.split(separator: "\n") {
                let columns = line.split(separator: " ")
                if columns.dropFirst().first == "mount" {
                    try cell.martlet("client", "evict", String(columns[0]))
                }
            }
            #expect(try cell.martlet("cat", "/new/f").output == "unsynced")
            withExtendedLifetime(holder) {}
        }
    }
}
