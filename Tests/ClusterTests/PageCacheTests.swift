// The kernel keeps the pages of an unchanged file across opens, and never stale ones (K11).

import Testing

@Suite(.serialized) struct PageCacheTests {
    /// `a` and `b` are two mounts. `cached` opens a file and tests whether its pages are resident.
    ///
    /// The kernel may reclaim a clean page at any time, so `pin` reads a file into pipes, which
    /// hold references to its pages. Reclaim skips such pages, but a mount can still drop them.
    /// `warm` repeats that until the leader has heard of the last writer's asynchronous close.
    private static let head = """
        import ctypes, fcntl, mmap, os, random, signal, subprocess, sys, threading, time
        program, cell, a, b = sys.argv[1:]
        os.environ['MARTLET_CELL'] = cell
        libc, noise = ctypes.CDLL(None), random.Random(1).randbytes
        def martlet(*words):
            return subprocess.run([program, *words], check=True, stdout=subprocess.PIPE).stdout
        def put(path, content, mode='wb'):
            with open(path, mode) as file: file.write(content)
        def get(path):
            with open(path, 'rb') as file: return file.read()
        def cached(path, locks=False):
            with open(path, 'rb') as file:
                if locks: fcntl.flock(file, fcntl.LOCK_SH)
                with mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE) as view:
                    pages = ctypes.create_string_buffer(-(-len(view) // mmap.PAGESIZE))
                    start = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(view)))
                    assert libc.mincore(start, ctypes.c_size_t(len(view)), pages) == 0
                    return all(page & 1 for page in pages.raw)
        def eventually(true, subject):
            end = time.monotonic() + 20
            while not true():
                assert time.monotonic() < end, ('not in time', subject)
                time.sleep(0.05)
        pipes = {}
        def pin(path):
            held = pipes.setdefault(path, [])
            while held: os.close(held.pop())
            with open(path, 'rb') as file:
                count = 1
                while count:
                    out, pipe = os.pipe(); held.append(out)
                    fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, 1 << 18)
                    count = os.splice(file.fileno(), pipe, 1 << 18); os.close(pipe)
        def warm(path): eventually(lambda: pin(path) or cached(path), path)
        martlet('volume', 'create', '/v', '--yes')
        os.mkdir(a + '/d'); os.mkdir(a + '/v/d')

        """

    private func run(_ script: String) throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            let arguments = [Cell.program, cell.path, cell.mount, second]
            let outcome = try Running(["python3", "-c", Self.head + script] + arguments).wait()
            #expect(outcome.status == 0, "\(outcome.errors)")
        }
    }

    @Test("Unchanged files stay cached: written, shared, locked, in snapshots and with a key")
    func unchanged() throws {
        try run(
            """
            files = {'%s/%d' % (folder, size): noise(size)
                     for folder in ('', '/d', '/v/d') for size in (8192, 2 << 20)}
            def create(path, content):
                if os.path.exists(path): os.unlink(path)
                put(path, content); return cached(path)
            for name in files:
                # Written pages can be reclaimed before they are pinned.
                eventually(lambda: create(a + name, files[name]), name); pin(a + name)
            martlet('snapshot', 'create', '/v', 's')
            martlet('key', 'new', 'k', '--path', '/v', '-o', cell + '/k.key')
            c = b + '-key'; os.mkdir(c)
            martlet('mount', cell, c, '--key', cell + '/k.key', '-o', 'ro')
            paths = {b + name: files[name] for name in files}
            for top in c, c + '/.snapshots/s', b + '/v/.snapshots/s':
                paths |= {top + name[2:]: files[name] for name in files if name[1] == 'v'}
            for path in paths:
                assert not cached(path) and get(path) == paths[path], path
                warm(path)
            # These changes recall the leases of the directories.
            for folder in '', '/d', '/v/d': put(a + folder + '/other', b'x'); os.listdir(b + folder)
            martlet('snapshot', 'create', '/v', 't')
            # The pages must outlive the mounts' last confirmation by the leader.
            time.sleep(1)
            paths |= {a + name: files[name] for name in files}
            for path in paths:
                assert cached(path, locks=len(paths[path]) > 8192), path
                assert get(path) == paths[path], path
            martlet('umount', c)
            """)
    }

    @Test("A rewrite with the same size and mtime is never read from stale pages")
    func rewritten() throws {
        try run(
            """
            def overwrite(path, new): put(path, new, 'r+b')
            def mapped(path, new):
                with open(path, 'r+b') as file, mmap.mmap(file.fileno(), 0) as view: view[:] = new
            def direct(path, new):
                view = mmap.mmap(-1, len(new)); view[:] = new
                f = os.open(path, os.O_WRONLY | os.O_DIRECT); os.write(f, view); os.close(f)
            def copy(path, new):
                put(path + '.source', new)
                with open(path + '.source', 'rb') as source, open(path, 'r+b') as file:
                    while os.copy_file_range(source.fileno(), file.fileno(), len(new)): pass
            def punch(path, new):
                subprocess.run(['fallocate', '-p', '-l', str(len(new)), path], check=True)
            def truncate(path, new): os.truncate(path, 0); os.truncate(path, len(new))
            def restore(path, new):
                overwrite(path, new)
                if '/v/' in path:
                    os.unlink(path); martlet('sync', a)
                    command = [program, 'deleted', 'restore', path]
                    eventually(lambda: subprocess.run(command) and os.path.exists(path), path)
            for name, size in ('/f', 8192), ('/d/f', 5 << 18), ('/v/d/f', 3 << 16):
                put(a + name, noise(size)); os.utime(a + name, (1, 1))
                for change in overwrite, mapped, punch, direct, truncate, copy, put, restore:
                    new = bytes(size) if change in (punch, truncate) else noise(size)
                    warm(b + name)
                    change(a + name, new); os.utime(a + name, (1, 1))
                    same = []
                    def read(): same.append(get(b + name) == new)
                    readers = [threading.Thread(target=read) for _ in range(4)]
                    [reader.start() for reader in readers]; [reader.join() for reader in readers]
                    assert same == [True] * 4, (name, change)
                    assert get(a + name) == get(b + name) == new, (name, change)
                with open(a + name, 'r+b') as file, mmap.mmap(file.fileno(), 0) as view:
                    view[:4] = b'sync'; view.flush()
                    assert get(b + name)[:4] == b'sync', name
            f = os.open(a + '/d/f', os.O_WRONLY | os.O_DSYNC)
            for word in b'one', b'two', b'six':
                os.pwrite(f, word, 0); assert get(b + '/d/f')[:3] == word
            """)
    }

    @Test("The synced overwrite of a killed mount is seen, and other files stay cached")
    func killedWriter() throws {
        try run(
            """
            sizes = {'/small': 8192, '/large': 2 << 20, '/other': 8192}
            for name in sizes: put(a + name, noise(sizes[name])); warm(b + name)
            held = os.open(b + '/large', os.O_RDONLY)
            for f in [os.open(a + name, os.O_WRONLY) for name in ('/small', '/large')]:
                os.write(f, b'new!'); os.fdatasync(f)
            os.kill(int(get(cell + '/pids/mount').split()[0]), signal.SIGKILL)
            eventually(lambda: os.pread(held, 4, 0) == get(b + '/small')[:4] == b'new!', b)
            assert cached(b + '/other')
            """)
    }
}
