// What programs on two mounts of one cell see of each other's files while they have them open.

import Base
import Glibc
import Testing

@Suite(.serialized) struct TwoMountsTests {
    /// Runs a Python program with the folders of two mounts as `a` and `b`; `within(s, f)` waits
    /// until `f()` is true.
    private func run(_ script: String) throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            let head = """
                import os, subprocess, sys, threading, time
                a, b = sys.argv[1:3]
                def within(seconds, true):
                    end = time.monotonic() + seconds
                    while not true():
                        assert time.monotonic() < end, 'not in time'
                        time.sleep(0.01)
                def put(path, content, flags=os.O_CREAT | os.O_TRUNC):
                    f = os.open(path, flags | os.O_WRONLY, 0o644)
                    os.write(f, content); os.close(f)

                """
            let outcome = try Running(["python3", "-c", head + script, cell.mount, second]).wait()
            #expect(outcome.status == 0, "\(outcome.errors)")
        }
    }

    @Test("A file that stays open shows the new content soon, and never one that was not there")
    func openFile() throws {
        try run(
            """
            put(a + '/log', b'first\\n'); put(a + '/place', b'1' * 300000)
            log, place = (os.open(b + n, os.O_RDONLY) for n in ('/log', '/place'))
            assert os.pread(log, 99, 0) == b'first\\n'
            assert os.pread(place, 300000, 0) == b'1' * 300000
            # In place, of the same size: read(2) within the size asks nobody.
            f = os.open(a + '/place', os.O_RDWR); os.pwrite(f, b'2' * 300000, 0); os.fsync(f)
            within(5, lambda: os.pread(place, 300000, 0) == b'2' * 300000)
            # Who wrote it and never read it sees the others' content too.
            put(b + '/place', b'3' * 300000)
            within(5, lambda: os.pread(f, 300000, 0) == b'3' * 300000)
            # Truncated and written again: until then the old content is seen, or a beginning of
            # the new one (decision 0024).
            old = b'first\\n'
            for i in range(40):
                new = b'%d' % (i % 10) * (1 + i * 997 % 4000)
                put(a + '/log', new)
                def isNew():
                    got = os.pread(log, 10000, 0)
                    assert got == old or new.startswith(got), got
                    return got == new
                within(5, isNew)
                old = new
            """)
    }

    @Test("A slow read that a truncation overtakes returns no zeros beyond the new end")
    func shrinking() throws {
        try run(
            """
            start = 24 << 20
            put(a + '/f', b'x' * (start + 4000)); f = os.open(b + '/f', os.O_RDONLY)
            assert os.pread(f, 1, 0) == b'x'
            pids = os.path.dirname(a) + '/cell/pids/chunkserver-%d'
            servers = [open(pids % n).read().split()[0] for n in (1, 2, 3)]
            got = []
            def read(): got.append(os.pread(f, 10000, start))
            readers = [threading.Thread(target=read) for _ in range(8)]
            subprocess.run(['kill', '-STOP', *servers], check=True)
            try:
                [reader.start() for reader in readers]; time.sleep(0.2)
                os.truncate(a + '/f', start + 900); time.sleep(2)
            finally: subprocess.run(['kill', '-CONT', *servers], check=True)
            [reader.join() for reader in readers]
            assert len(got) == 8
            assert set(got) <= {b'x' * 900, b'x' * 4000}, [g.count(0) for g in got]
            """)
    }

    @Test("A file has its content wherever it gets a name")
    func names() throws {
        try run(
            """
            for kind, name in ('link', os.link), ('move', os.rename):
                for i in range(8):
                    one, two = '/%s-%d' % (kind, i), '/%s-%d-too' % (kind, i)
                    for folder in one, two: os.mkdir(a + folder)
                    # To the root, which no mount has for itself, and to a directory that it has.
                    for target in '/%s-%d-name' % (kind, i), two + '/name':
                        put(a + one + '/file', b'x' * 5000)
                        name(a + one + '/file', a + target)
                        got = open(b + target, 'rb').read()
                        assert got == b'x' * 5000, (target, len(got))
                        if kind == 'link': os.unlink(a + one + '/file')
            """)
    }

    @Test("What both read is changed at once for both, and stays for who has it open")
    func copies() throws {
        try run(
            """
            os.mkdir(a + '/d'); content = [b'%02d' % i * 30000 for i in range(24)]
            for i, c in enumerate(content): put(a + '/d/%d' % i, c)
            files = [b + '/d/%d' % i for i in range(24)]
            # Often enough for copies of the directory.
            for _ in range(6): [os.stat(f) for f in files] + os.listdir(a + '/d')
            opened = [os.open(f, os.O_RDONLY) for f in files]
            for i, f in enumerate(files):
                os.unlink(a + '/d/%d' % i); assert not os.path.exists(f), f
            os.mkdir(a + '/d/new'); assert os.listdir(b + '/d') == ['new']
            time.sleep(2)
            for f, c in zip(opened, content): assert os.pread(f, 99999, 0) == c, c[:2]
            """)
    }

    @Test("What was written last is read, also where the kernel is lent what is around a page")
    func scattered() throws {
        try run(
            """
            import mmap, random
            dice, page, most = random.Random(7), 4096, 64
            def content(i, change): return (b'%d of %d;' % (i, change)).ljust(64, b'.') * 64
            pages = [content(i, 0) for i in range(most)]
            os.mkdir(a + '/d'); path = a + '/d/pages'; put(path, b''.join(pages))
            reader = os.open(path, os.O_RDONLY)
            def miss():
                while pages:
                    os.posix_fadvise(reader, 0, 0, os.POSIX_FADV_DONTNEED)
                    for i in range(2): os.pread(reader, page, random.randrange(most) * page)
                    time.sleep(0.0005)
            threads = [threading.Thread(target=miss) for i in range(2)]
            for thread in threads: thread.start()
            for change in range(1, 800):
                i, kind = dice.randrange(len(pages)), dice.random()
                if kind > 0.02:
                    writer = os.open(path, os.O_RDWR); pages[i] = content(i, change)
                    if kind > 0.1:
                        os.pwrite(writer, pages[i], i * page)
                    else:
                        with mmap.mmap(writer, len(pages) * page) as mapped:
                            mapped[i * page:(i + 1) * page] = pages[i]
                    assert os.pread(reader, page, i * page) == pages[i], (change, kind)
                    # Only what is safe is lent.
                    if kind > 0.8: os.fsync(writer)
                    os.close(writer)
                else:
                    count = dice.randrange(most // 2, most)
                    os.truncate(path, count * page)
                    pages = (pages + [bytes(page)] * most)[:count]
                    assert os.fstat(reader).st_size == count * page
                i = dice.randrange(len(pages))
                assert os.pread(reader, page, i * page) == pages[i], (change, kind, i)
            pages = []
            for thread in threads: thread.join()
            put(b + '/d/pages', b'other')
            within(5, lambda: os.pread(reader, page, 0) == b'other')
            """)
    }

    @Test("In a folder that is gone are no names, and it has no links; rm -rf twice at once works")
    func removedFolder() throws {
        try run(
            """
            def code(call, *arguments, **more):
                try: call(*arguments, **more); return 0
                except OSError as error: return error.errno
            os.makedirs(a + '/x/y'); f = os.open(a + '/x', os.O_RDONLY); os.chdir(a + '/x')
            os.rmdir(b + '/x/y'); os.rmdir(b + '/x')
            for place in ({'dir_fd': f}, {}):
                assert code(os.open, 'n', os.O_RDONLY, **place) == 2
                assert code(os.open, 'n', os.O_CREAT | os.O_WRONLY, **place) == 2
                assert code(os.mkdir, 'n', **place) == 2
                assert code(os.unlink, 'n', **place) == 2
                assert code(os.rename, 'n', 'm') == 2
            assert os.listdir(f) == [] and os.fstat(f).st_nlink == 0 and os.stat('.').st_nlink == 0
            os.chdir('/')
            # Another one of the same name is found at once.
            for i in range(30):
                os.mkdir(a + '/r'); put(a + '/r/n', b'%d' % i)
                assert open(b + '/r/n').read() == str(i)
                os.unlink(a + '/r/n'); os.rmdir(a + '/r')
            for i in range(300):
                os.makedirs(a + '/t/%d/%d' % (i % 9, i)); put(a + '/t/%d/%d/f' % (i % 9, i), b'')
            both = [
                subprocess.Popen(['rm', '-rf', m + '/t'], stderr=subprocess.PIPE) for m in (a, b)]
            for p in both:
                errors = p.communicate()[1]
                assert b'Stale' not in errors, errors
            assert not os.path.exists(a + '/t')
            """)
    }

    @Test("Who loses a race to create a file opens it only where its mode lets him")
    func createRace() throws {
        try run(
            """
            os.chmod(a, 0o777)
            other = '''if 1:
                import os, sys
                os.chdir(sys.argv[1])
                os.setgroups([]); os.setgid(65534); os.setuid(65534)
                for i in range(300):
                    try: os.close(os.open('r%d' % i, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600))
                    except PermissionError: pass
            '''
            p = subprocess.Popen([sys.executable, '-c', other, b])
            mine = []
            for i in range(300):
                try: f = os.open(a + '/r%d' % i, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
                except FileExistsError: continue
                os.write(f, b'mine'); os.close(f); mine.append(i)
            assert p.wait() == 0
            assert mine and all(open(a + '/r%d' % i, 'rb').read() == b'mine' for i in mine)
            """)
    }

    @Test("A removed file stays usable through a kernel reference, and has one lock holder")
    func removedWhileReferenced() throws {
        try run(
            """
            import fcntl
            os.mkdir(a + '/own')
            for folder in (a + '/own', a):
                for remove in (os.unlink, lambda path: os.replace(folder + '/next', path)):
                    put(folder + '/file', b'kept'); put(folder + '/next', b'other')
                    reference = os.open(folder + '/file', os.O_PATH)
                    remove(folder + '/file'); time.sleep(0.3)
                    with open(f'/proc/self/fd/{reference}', 'rb') as file:
                        assert file.read() == b'kept'
                    os.close(reference)
            for name in ('/own/file', '/file'): os.unlink(a + name)
            # Only the two directories remain once the kernel has forgotten the files.
            within(5, lambda: (s := os.statvfs(a)).f_files - s.f_ffree == 2)
            put(a + '/lock', b'')
            reference = os.open(b + '/lock', os.O_PATH)
            first = open(a + '/lock'); os.unlink(a + '/lock'); fcntl.flock(first, fcntl.LOCK_EX)
            try: fcntl.flock(open(f'/proc/self/fd/{reference}'), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError: pass
            else: assert False, 'two holders'
            """)
    }

    @Test("A directory that another mount moved can be renamed, also while it is in use")
    func movedDirectory() throws {
        try run(
            """
            for name in ('0/job/inner', '1', '2'): os.makedirs(f'{a}/{name}')
            held = os.open(b + '/0/job/inner', os.O_RDONLY)
            inode = os.stat(b + '/0/job').st_ino
            route = [0, 1, 2, 1, 2, 0, 1, 0, 2]
            for step, (old, new) in enumerate(zip(route, route[1:])):
                mount = (a, b)[step % 2]
                os.rename(f'{mount}/{old}/job', f'{mount}/{new}/job')
                assert os.stat(f'{mount}/{new}/job').st_ino == inode
                put(f'{mount}/{new}/job/inner/{step}', b'x')
                assert os.stat(str(step), dir_fd=held).st_size == 1
                time.sleep(0.03)
            """)
    }

    @Test("Buffered and mapped writes do not overwrite another mount's later truncation (K20)")
    func truncationAfterWrites() throws {
        try run(
            """
            import mmap
            f = os.open(a + '/file', os.O_CREAT | os.O_RDWR)
            for is_mapped in (False, True):
                os.pwrite(f, b'earlier bytes', 0)
                memory = mmap.mmap(f, 0)
                if is_mapped: memory[0] = 1
                put(b + '/file', b'later')
                memory.close(); os.fsync(f)
                assert open(b + '/file', 'rb').read() == b'later', is_mapped
            """)
    }

    @Test("An open directory that another mount has removed accepts changes of attributes")
    func removedDirectory() throws {
        try run(
            """
            os.mkdir(a + '/d'); held = os.open(b + '/d', os.O_RDONLY)
            os.rmdir(a + '/d'); time.sleep(0.1)
            os.chmod(held, 0o700); os.utime(held, (1, 2)); os.setxattr(held, 'user.a', b'1')
            os.removexattr(held, 'user.a')
            assert os.listxattr(held) == []
            status = os.stat(held)
            assert (status.st_mode & 0o777, status.st_mtime, status.st_nlink) == (0o700, 2, 0)
            """)
    }

    @Test("Appends and plain writes follow what another mount wrote before the open (K20)")
    func appendsAndWrites() throws {
        try run(
            """
            for first, second, expected in ((os.O_APPEND, 0, b'NEWold'),
                                            (0, os.O_APPEND, b'oldoldNEW')):
                put(a + '/file', b''); time.sleep(0.3)
                f = os.open(a + '/file', os.O_WRONLY | first); os.write(f, b'oldold')
                put(b + '/file', b'NEW', second); os.close(f)
                assert open(b + '/file', 'rb').read() == expected, expected
            """)
    }

    @Test("The next lock holder sees mapped stores, and writes from before a downgrade")
    func writesUnderLocks() throws {
        try run(
            """
            import fcntl, mmap
            # The last read races with an invalidation, so the story is repeated.
            for n, lock in enumerate((fcntl.flock, fcntl.lockf) * 40):
                name = '/%s-%d' % (lock.__name__, n); put(a + name, b'....')
                files = [os.open(mount + name, os.O_RDWR) for mount in (a, b)]
                maps = [mmap.mmap(f, 0) for f in files]
                for i in range(4):
                    lock(files[i % 2], fcntl.LOCK_EX); maps[i % 2][i] = b'abcd'[i]
                    lock(files[i % 2], fcntl.LOCK_UN)
                lock(files[0], fcntl.LOCK_EX)
                assert maps[0][:] == b'abcd', maps[0][:]
                maps[0][0] = ord('A'); os.pwrite(files[0], b'E', 4)
                for f in files: lock(f, fcntl.LOCK_SH)
                assert os.pread(files[1], 9, 0) == b'AbcdE', name
            """)
    }

    @Test("Dirty mapped pages count as data for SEEK_DATA, SEEK_HOLE and st_blocks")
    func mappedHoles() throws {
        try run(
            """
            import mmap
            block = 65536
            f = os.open(a + '/sparse', os.O_CREAT | os.O_RDWR); os.ftruncate(f, 64 * block)
            memory = mmap.mmap(f, 0)
            memory[40 * block] = 1; time.sleep(0.05)
            assert os.fstat(f).st_blocks > 0
            memory[8 * block] = 1
            assert os.lseek(f, 0, os.SEEK_DATA) == 8 * block
            memory[9 * block] = 1
            assert os.lseek(f, 8 * block, os.SEEK_HOLE) == 10 * block
            memory[50 * block] = 1
            assert os.lseek(f, 41 * block, os.SEEK_DATA) == 50 * block
            """)
    }

    @Test(
        "Only an access ACL from an owner outside the group clears set-gid",
        .enabled(if: geteuid() == 0))
    func accessListsAndSetGID() throws {
        try run(
            """
            os.mkdir(a + '/d'); os.chown(a + '/d', 700, 800); os.chmod(a + '/d', 0o2775)
            for entry, bit in (('d:u:5:r', 0o2000), ('u:5:r', 0)):
                subprocess.run(['setfacl', '-m', entry, '.'], cwd=a + '/d', user=700, group=700,
                               extra_groups=[], check=True)
                assert os.stat(b + '/d').st_mode & 0o2000 == bit, entry
            """)
    }
}
