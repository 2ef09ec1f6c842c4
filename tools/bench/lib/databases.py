"""Workloads of `programs` that run databases."""

import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

from .mounts import expect
from .suite import Unsupported
from .trials import Trial, run, sized


@sized
def sqlite(t: Trial) -> None:
    """Load an SQLite table, query it on the other mount, and update it in turns and with a WAL."""
    rows, updates = 250 * t.files, t.files // 4
    keys = [t.random.randrange(rows) for _ in range(t.files)]

    def connect(directory: Path) -> closing[sqlite3.Connection]:
        return closing(sqlite3.connect(directory / "db", isolation_level=None))

    def increment(database: sqlite3.Connection, key: int) -> None:
        database.execute("update t set n = n + 1 where id = ?", (key,))

    with t.timed("sqlite_load", rows), connect(t.here) as database:
        database.execute("begin")
        database.execute("create table t (id integer primary key, name text, n integer, pad blob)")
        values = ((n, f"name {n * 7919 % rows}") for n in range(rows))
        database.executemany("insert into t values (?, ?, 0, randomblob(200))", values)
        database.execute("create index names on t (name)")
        database.execute("commit")
    with t.timed("sqlite_query_other", len(keys)), connect(t.there) as database:
        for key in keys:
            (name,) = database.execute("select name from t where id = ?", (key,)).fetchone()
            expect(name, f"name {key * 7919 % rows}", "name")
    with connect(t.here) as one, connect(t.there) as other, t.timed("sqlite_in_turns", updates):
        for number, key in enumerate(keys[:updates]):
            increment(other if number % 2 else one, key)
    with connect(t.here) as database:
        database.execute("pragma journal_mode = wal")
        with t.timed("sqlite_wal", len(keys)):
            for key in keys:
                increment(database, key)
        (total,) = database.execute("select sum(n) from t").fetchone()
    expect(total, updates + len(keys), "sum of the updates")


@sized
def postgres(t: Trial) -> None:
    """Load pgbench's tables into PostgreSQL, and run its transactions from four clients."""
    if not (versions := sorted(Path("/usr/lib/postgresql").glob("*/bin/pgbench"))):
        raise Unsupported("the package postgresql is not installed")
    data, transactions = t.here / "data", 4 * t.files

    def call(program: str, *words: str | Path) -> str:
        command = ("runuser", "-u", "postgres", "--", versions[-1].with_name(program), *words)
        return run(*command, cwd=t.local, env=os.environ | {"PGHOST": str(t.local)})

    for directory in t.bench.root, t.bench.local:
        os.chmod(directory, 0o755)
    for owned in t.here, t.local:
        shutil.chown(owned, "postgres")
    if t.scale == 1:
        with t.timed("postgres_initdb", 1):
            call("initdb", "--data-checksums", data)
    else:
        call("initdb", "--data-checksums", "--no-sync", data)
    options = f"-c listen_addresses= -k {t.local}"
    call("pg_ctl", "start", "-D", data, "-l", t.local / "log", "-o", options)
    try:
        with t.timed("postgres_load", 100_000 * t.scale):
            call("pgbench", "--initialize", f"--scale={t.scale}")
        with t.timed("postgres_txn", transactions):
            call("pgbench", "--no-vacuum", "--client=4", f"--transactions={transactions // 4}")
        query = "select count(*), sum(delta) - (select sum(abalance) from pgbench_accounts) "
        answer = call("psql", "-Atc", query + "from pgbench_history")
        expect(answer, f"{transactions}|0\n", "history and balance")
    finally:
        call("pg_ctl", "stop", "-D", data, "--mode=immediate")
