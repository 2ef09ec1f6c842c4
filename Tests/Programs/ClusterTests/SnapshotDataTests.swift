// The content of files in volumes, snapshots and clones, as programs on two mounts see it.

import Base
import Glibc
import Testing

@Suite(.serialized) struct SnapshotDataTests {
    /// `a` and `b` are the volume /v on two mounts.
    private static let head = """
        import errno, os, random, shutil, subprocess, sys, threading, time
        program, a, b = sys.argv[1], sys.argv[2] + '/v', sys.argv[3] + '/v'
        def martlet(*words):
            done = subprocess.run([program, *words], capture_output=True, text=True)
            assert done.returncode == 0, (words, done.stderr)
        def snapshot(name): martlet('snapshot', 'create', '/v', name)
        def get(path):
            with open(path, 'rb') as f:
                os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED); return f.read()
        def put(path, content):
            with open(path, 'wb') as f: f.write(content)
        def fails(code, call, *arguments):
            try: call(*arguments)
            except OSError as error: assert error.errno == code, error
            else: assert False, (call, 'has succeeded')

        """

    /// Random changes of two files, compared with copies in memory. One file begins just before the
    /// end of a chunk.
    private static let randomChanges = """
        os.makedirs(a + '/d')
        r, span = random.Random(1), 500000
        bases = {'/d/small': 0, '/large': (64 << 20) - span // 2}
        files = {n: os.open(a + n, os.O_RDWR | os.O_CREAT) for n in bases}
        model, history = {n: bytearray() for n in bases}, {}
        for n in bases: os.ftruncate(files[n], bases[n])
        # The files are open, and one has buffered data, while the directory becomes a volume.
        os.write(files['/d/small'], b'early'); model['/d/small'] += b'early'
        martlet('volume', 'create', '/v')
        def check(root, expected):
            for n in bases:
                with open(root + n, 'rb') as f:
                    os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                    f.seek(bases[n]); assert f.read() == expected[n], (root, n)
        def change(n):
            f, content, kind = files[n], model[n], r.random()
            at, count = r.randrange(span), r.choice([1, 5000, 70000, 200000])
            if kind < 0.15:
                os.ftruncate(f, bases[n] + at); content[at:] = bytes(max(0, at - len(content)))
            elif kind < 0.25: os.fsync(f)
            elif kind < 0.45:
                os.posix_fadvise(f, 0, 0, os.POSIX_FADV_DONTNEED)
                assert os.pread(f, count, bases[n] + at) == content[at:at + count], n
            else:
                data = r.randbytes(count); os.pwrite(f, data, bases[n] + at)
                content += bytes(max(0, at - len(content))); content[at:at + count] = data
        for i in range(8):
            for _ in range(16): change(r.choice(list(bases)))
            snapshot(f's{i}'); history[f's{i}'] = {n: bytes(model[n]) for n in bases}
            check(b, model)
            if i % 3 == 2:
                martlet('snapshot', 'remove', '/v', f's{i - 1}'); del history[f's{i - 1}']
        assert sorted(os.listdir(a + '/.snapshots')) == sorted(history)
        for name in history: check(f'{b}/.snapshots/{name}', history[name])
        martlet('clone', '/v/.snapshots/s3/d/small', '/v/copy')
        with open(b + '/copy', 'r+b') as f: f.write(b'other')
        assert get(a + '/copy') == b'other' + history['s3']['/d/small'][5:]
        check(a + '/.snapshots/s3', history['s3']); check(a, model)
        for f in files.values(): os.close(f)

        """

    /// The hidden directory, and the order of dependent writes on two mounts.
    private static let snapshots = """
        os.mkdir(a + '/new'); put(a + '/new/f', b'1')
        assert not os.path.exists(a + '/new/.snapshots/t')
        snapshot('t'); put(a + '/new/f', b'2')
        old = a + '/new/.snapshots/t/f'
        assert get(old) == b'1' and '.snapshots' not in os.listdir(a + '/new') + os.listdir(a)
        assert os.stat(old).st_ino != os.stat(a + '/new/f').st_ino
        fails(errno.EROFS, put, old, b''); fails(errno.EROFS, os.unlink, old)
        fails(errno.EXDEV, os.rename, a + '/new/f', a + '/../f')
        ended = threading.Event()
        def count():
            ends, n = [os.open(p, os.O_WRONLY | os.O_CREAT) for p in (a + '/x', b + '/y')], 0
            while not ended.is_set():
                n += 1
                for f in ends: os.pwrite(f, b'%09d' % n, 0); os.fsync(f)
            for f in ends: os.close(f)
        for n in 'xy': put(f'{a}/{n}', b'0' * 9)
        counter = threading.Thread(target=count); counter.start()
        try:
            for i in range(4): snapshot(f'c{i}')
        finally: ended.set(); counter.join()
        for i in range(4):
            x, y = (int(get(f'{a}/.snapshots/c{i}/{n}')) for n in 'xy')
            assert x - y in (0, 1), (x, y)

        """

    /// A quota against two writers, and the removal of files that are still being written.
    private static let quota = """
        os.mkdir(a + '/q'); martlet('volume', 'create', '/v/q', '--size', '4MiB')
        space = os.statvfs(b + '/q'); assert space.f_blocks * space.f_frsize == 4 << 20
        def fill(path):
            with open(path, 'wb', buffering=0) as f:
                fails(errno.EDQUOT, lambda: [f.write(b'x' * 65536) for _ in range(65)])
        writers = [threading.Thread(target=fill, args=[p]) for p in (a + '/q/1', b + '/q/2')]
        for w in writers: w.start()
        for w in writers: w.join()
        assert len(get(a + '/q/1') + get(a + '/q/2')) == 4 << 20
        for n in '12': os.unlink(f'{a}/q/{n}')
        os.mkdir(a + '/q/tree'); put(a + '/q/tree/f', b'y' * 300000)
        shutil.rmtree(a + '/q/tree'); fails(errno.EBUSY, os.rmdir, a + '/q')
        martlet('deleted', 'restore', '/v/q/tree')
        assert get(b + '/q/tree/f') == b'y' * 300000

        """

    @Test("Snapshots, clones and deleted files keep their content while the files change")
    func content() throws {
        try Cell.with { cell in
            let second = cell.folder + "/second"
            try cell.mount(second)
            let script = Self.head + Self.randomChanges + Self.snapshots + Self.quota
            let outcome = try Running(
                ["python3", "-c", script, Cell.program, cell.mount, second],
                environment: ["MARTLET_CELL": cell.path]
            ).wait()
            #expect(outcome.status == 0, "\(outcome.errors)")
        }
    }
}
