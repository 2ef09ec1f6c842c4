"""Programs that verify their results while the process of their mount is replaced."""

import errno
import fcntl
import glob
import mmap
import multiprocessing
import os
import random
import resource
import sqlite3
import statistics
import subprocess
import time
from pathlib import Path

from mounts import Mount
from support import FOLDER, Call, eventually, martlet


class Run:
    """What the processes of one load share."""

    def __init__(self, crashes):
        self.crashes = crashes
        self.stop = multiprocessing.Event()
        self.steps = {}
        self.processes = []

    def start(self, program, *arguments):
        steps = self.steps[f"{program.__name__} {len(self.steps)}"] = multiprocessing.Value("q")
        self.processes.append(
            multiprocessing.Process(target=program, args=(self, steps, *arguments), daemon=True)
        )
        self.processes[-1].start()

    def fails(self, call, *arguments):
        """Makes a change or a sync. Only a crash may make it fail, and only with EIO."""
        try:
            call(*arguments)
        except OSError as error:
            if not self.crashes or error.errno != errno.EIO:
                raise
            return True
        return False

    def wait_for_progress(self):
        for name, steps in self.steps.items():

            def has_moved(steps=steps, start=steps.value):
                assert all(process.is_alive() for process in self.processes), "a program has failed"
                return steps.value > start + 1

            eventually(f"{name} continues", has_moved)

    def finish(self):
        self.stop.set()
        for process in self.processes:
            process.join(180)
            assert process.exitcode == 0, "a program has failed or hangs"


def exercise(run, steps, path):
    """Random writes, truncations and mapped writes, in the manner of fsx."""
    choices, file = random.Random(1), os.open(path, os.O_RDWR | os.O_CREAT)
    model, history = bytearray(), []

    def change():
        start, data = choices.randrange(1 << 18), choices.randbytes(choices.randrange(1, 1 << 15))
        kind = choices.randrange(8)
        history.append((kind, start, len(data), len(model)))
        if kind == 0:
            os.ftruncate(file, start)
            model[:] = model[:start].ljust(start, b"\0")
            return
        # A mapping would get SIGBUS beyond the size that a crash leaves.
        if kind == 1 and start + len(data) <= len(model) and not run.crashes:
            with mmap.mmap(file, len(model)) as mapping:
                mapping[start : start + len(data)] = data
        else:
            data = data[: os.pwrite(file, data, start)]
        model.extend(bytes(max(0, start - len(model))))
        model[start : start + len(data)] = data

    while not run.stop.is_set():
        has_failed = any([run.fails(change) for _ in range(choices.randrange(1, 5))])
        if run.fails(os.fsync, file) or has_failed:
            # After a reported loss, the content is unknown.
            while run.fails(os.ftruncate, file, 0) or run.fails(os.fsync, file):
                time.sleep(0.1)
            model.clear()
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
        found = os.pread(file, 1 << 20, 0)
        if found != model:
            wrong = [
                at for at, pair in enumerate(zip(found, model, strict=False)) if len(set(pair)) > 1
            ]
            sizes = f"{len(found)} bytes for {len(model)}"
            raise AssertionError(f"{sizes}; wrong: {wrong[:1] + wrong[-1:]}; {history[-6:]}")
        steps.value += 1


def append(run, steps, path):
    file, written, durable = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND), [], []
    while not run.stop.is_set():
        steps.value += 1
        written.append(steps.value)
        if run.fails(os.write, file, b"%015d\n" % steps.value):
            written = []
        elif steps.value % 7 == 0:
            durable += [] if run.fails(os.fsync, file) else written
            written = []
        time.sleep(0.002)
    stored = [int(line) for line in os.pread(file, 1 << 30, 0).splitlines()]
    assert stored == sorted(set(stored)), "an append is stored twice"
    assert set(durable) <= set(stored), "a synced append is lost"


def read(run, steps, path, content):
    kept = os.open(path, os.O_RDONLY)
    while not run.stop.is_set():
        os.posix_fadvise(kept, 0, 0, os.POSIX_FADV_DONTNEED)
        assert os.pread(kept, 1 << 20, 0) == content and path.read_bytes() == content
        steps.value += 1
        time.sleep(0.01)


def take_turns(run, steps, path, inside):
    """Several processes, on two mounts, wait for one lock."""
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    while not run.stop.is_set():
        fcntl.flock(file, fcntl.LOCK_EX)
        assert inside.acquire(False), "a lock has two holders"
        time.sleep(0.02)
        inside.release()
        fcntl.flock(file, fcntl.LOCK_UN)
        steps.value += 1


def commit(run, steps, path):
    committed, database = [], None
    for number in range(1 << 60):
        try:
            database = database or sqlite3.connect(path, isolation_level=None)
            if run.stop.is_set():
                assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
                assert set(committed) <= {n for (n,) in database.execute("select n from t")}
                return
            # Without EXTRA, SQLite does not sync the removal of its journal.
            database.execute("pragma synchronous = extra")
            database.execute("create table if not exists t (n primary key, data)")
            database.execute("insert into t values (?, randomblob(3000))", [number])
            committed.append(number)
            steps.value += 1
        except sqlite3.OperationalError:
            if not run.crashes:
                raise
            database = None
            time.sleep(0.05)


def replace_repeatedly(mount, how, count, between):
    """Prints the longest wait of a `statfs` around each replacement."""
    pauses = []
    for _ in range(count):
        between()
        replacement = Call(mount.kill if how == "kill" else mount.restart)
        pauses.append(0.0)
        while replacement.is_alive():
            start = time.monotonic()
            os.statvfs(mount.path)
            pauses[-1] = max(pauses[-1], time.monotonic() - start)
            time.sleep(0.005)
        replacement.result()
    between()
    print(
        f"{count} times {how}: median pause {statistics.median(pauses):.2f} s, "
        f"longest {max(pauses):.2f} s"
    )


def load(how, count):
    """load restart|kill COUNT"""
    run = Run(crashes=how == "kill")
    with Mount(f"load-{how}", "keeper=1000") as mount, Mount("other") as other:
        home, content = mount / f"load-{how}", os.urandom(300_000)
        home.mkdir()
        (home / "synced").write_bytes(content)
        (mount / "turns").touch()
        martlet("sync", mount.path)
        run.start(exercise, home / "exercised")
        run.start(append, home / "appended")
        run.start(read, home / "synced", content)
        run.start(commit, home / "database")
        inside = multiprocessing.Lock()
        for place in mount, mount, other:
            run.start(take_turns, place / "turns", inside)
        replace_repeatedly(mount, how, int(count), run.wait_for_progress)
        run.finish()
        if how == "restart":
            martlet("umount", mount.path)


def many(count):
    """many COUNT: so many open files, each with a lock."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (int(count) + 100,) * 2)
    with Mount("many", "keeper") as mount, Mount("other") as other:
        (mount / "many").mkdir()
        names = [f"many/{number}" for number in range(int(count))]
        files = [os.open(mount / name, os.O_RDWR | os.O_CREAT) for name in names]
        for file in files:
            os.write(file, b"data")
            fcntl.flock(file, fcntl.LOCK_EX)
        martlet("sync", mount.path)
        for how in "restart", "kill":
            replace_repeatedly(mount, how, 3, lambda: None)
        assert all(os.pread(file, 9, 0) == b"data" for file in files)
        for name in names[:: len(names) // 100]:
            with open(other / name) as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    continue
                raise AssertionError(f"the lock of {name} is lost")


def postgres(how, count):
    """postgres restart|kill COUNT: pgbench, beside a client that records its commits."""
    programs = Path(max(glob.glob("/usr/lib/postgresql/*/bin")))
    sockets = FOLDER / f"sockets-{how}"
    sockets.mkdir()
    sockets.chmod(0o777)
    settings = {
        "user": 65534,
        "cwd": "/",
        "env": {"PGHOST": str(sockets), "PGDATABASE": "postgres"},
    }

    def call(program, *words):
        return subprocess.run(
            [programs / program, *words], capture_output=True, text=True, **settings
        )

    with Mount(f"postgres-{how}", "keeper=1000") as mount:
        data = mount / f"postgres-{how}"
        data.mkdir(0o700)
        os.chown(data, 65534, 65534)
        assert call("initdb", data).returncode == 0
        log = (FOLDER / f"postgres-{how}.server").open("w")
        server = bench = None
        committed = []

        def keep_running():
            """After a failed fsync, PostgreSQL stops and recovers from its log."""
            nonlocal server, bench
            if not server or server.poll() is not None:
                assert not server or how == "kill", "PostgreSQL has stopped"
                words = [programs / "postgres", "-D", data, "-k", sockets, "-h", ""]
                server = subprocess.Popen(words, stderr=log, **settings)
            number = len(committed) * 1000 + random.randrange(1000)
            result = call(
                "psql",
                "-c",
                "create table if not exists t (n int)",
                "-c",
                f"insert into t values ({number})",
            )
            if "INSERT 0 1" not in result.stdout:
                assert not committed or how == "kill", result.stderr
                return False
            committed.append(number)
            if not bench:
                assert call("pgbench", "-i").returncode == 0
            if not bench or bench.poll() is not None:
                assert not bench or how == "kill", "pgbench has stopped"
                words = [programs / "pgbench", "-n", "-c", "4", "-T", "3600"]
                bench = subprocess.Popen(words, stdout=log, stderr=log, **settings)
            return True

        def commit_rows():
            for _ in range(20):
                eventually("PostgreSQL commits", keep_running)

        try:
            replace_repeatedly(mount, how, int(count), commit_rows)
            assert set(committed) <= set(map(int, call("psql", "-Atc", "table t").stdout.split()))
            sums = call(
                "psql",
                "-Atc",
                """select (select sum(abalance) from pgbench_accounts),
                (select sum(bbalance) from pgbench_branches), sum(delta) from pgbench_history""",
            )
            assert len(set(sums.stdout.strip().split("|"))) == 1 and sums.returncode == 0, sums
            assert how == "kill" or "ERROR" not in Path(log.name).read_text()
            print(f"{len(committed)} committed rows are present, and the balances agree")
        finally:
            for process in filter(None, [bench, server]):
                process.send_signal(3 if process is server else 15)
                process.wait(60)
