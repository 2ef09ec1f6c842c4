"""Concurrent writers with the same condition, and writers that race with deletes."""

import os
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial

from model import Persistent
from stage import PATIENCE, equal, killing, quick

WON, LOST, UNKNOWN = "won", "lost", "unknown"


def put(client, path, headers, content):
    try:
        response = client("PUT", path, content, headers=headers)
    except ConnectionError:
        return UNKNOWN
    assert response.status in (200, 409, 412, 503), response
    return {200: WON, 503: UNKNOWN}.get(response.status, LOST)


def create(file, content):
    try:
        with file.open("xb") as handle:
            handle.write(content)
    except FileExistsError:
        return LOST
    return WON


def link(file, content):
    temporary = file.with_name(content.hex())
    temporary.write_bytes(content)
    try:
        os.link(temporary, file)
    except FileExistsError:
        return LOST
    finally:
        temporary.unlink()
    return WON


def race(pool, writers, label):
    """Returns the outcome for each writer's content."""
    barrier = threading.Barrier(len(writers))

    def write(writer, content):
        barrier.wait(PATIENCE)
        return writer(content)

    contents = [f"{label} {number}".encode() for number in range(len(writers))]
    return dict(zip(contents, pool.map(write, writers, contents), strict=True))


def conditional_writers(stage, rounds=200, has_kills=1):
    """Each round has a race of 32 writers to create a key, and another to replace it."""
    bucket, clients = stage.bucket(), [stage.s3, stage.other] * 16
    reader, totals = Persistent(stage.s3.port, stage.key), Counter()

    def judge(outcomes, path, before):
        counts, response = Counter(outcomes.values()), reader("GET", path)
        content = response.body if response.status == 200 else None
        assert counts[WON] <= 1 and (has_kills or not counts[UNKNOWN]), counts
        if counts[WON]:
            equal(outcomes.get(content), WON, path)
        else:
            assert counts[UNKNOWN], f"{path}: every writer has lost"
            assert content == before or outcomes.get(content) == UNKNOWN, (path, content)
        totals["one winner" if counts[WON] else "no acknowledged winner"] += 1
        return content, response.headers.get("etag")

    with (
        ThreadPoolExecutor(34) as pool,
        killing(stage, 1) if has_kills else nullcontext([]) as kills,
    ):
        for number in range(rounds):
            path, file = bucket / str(number), bucket.folder / str(number)
            writers = [partial(put, client, path, {"if-none-match": "*"}) for client in clients]
            if number % 2:
                writers += [partial(create, file), partial(link, file)]
            content, tag = judge(race(pool, writers, f"create {number}"), path, None)
            if content is not None:
                writers = [partial(put, client, path, {"if-match": tag}) for client in clients]
                judge(race(pool, writers, f"replace {number}"), path, content)
    print(f"{dict(totals)}, {len(kills)} kills")


@quick
def few_rounds(stage):
    conditional_writers(stage, 4, has_kills=0)


@quick
def vanishing_directories(stage, rounds=25):
    """Each DELETE removes the directories that the other writers are about to use."""
    bucket = stage.bucket()

    def churn(number):
        client, path = (stage.s3, stage.other)[number % 2], bucket / f"a/b/c/{number}"
        for _ in range(rounds):
            client("PUT", path, b"content").ok()
            equal(client("GET", path).ok().body, b"content")
            client("DELETE", path).ok()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(churn, range(4)))
    equal(bucket.files(), {})
