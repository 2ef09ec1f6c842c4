"""The recorded results of jobs, in .build/stages."""

import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .jobs import Job, Stage

PASSED, FAILED, NOT_RUN = "passed", "failed", "not run"
# For each stage. This keeps about ten trees of the largest one.
KEPT_RECORDS = 5000


class Tree:
    """Hashes the files of the working tree, whether they are committed or not."""

    def __init__(self, root: Path, toolchain: str = "") -> None:
        self._root, self._toolchain = root, toolchain
        self._files: dict[tuple[Path, int, int], bytes] = {}
        self._paths: dict[str, bytes] = {}

    def refresh(self) -> None:
        """Forget the hashes of directories. Only files that have changed are read again."""
        self._paths.clear()

    def key(self, job: Job) -> str:
        digest = hashlib.sha256(json.dumps([self._toolchain, job.command]).encode())
        for path in sorted(set(job.reads)):
            digest.update(self.digest(path))
        return digest.hexdigest()[:24]

    def digest(self, path: str) -> bytes:
        if path not in self._paths:
            digest = hashlib.sha256()
            for file in self._walk(self._root / path):
                with suppress(FileNotFoundError):
                    digest.update(self._file_digest(file))
            self._paths[path] = digest.digest()
        return self._paths[path]

    def _walk(self, path: Path) -> Iterator[Path]:
        if not path.is_dir():
            yield path
        elif path.name != "__pycache__":
            for child in sorted(path.iterdir()):
                yield from self._walk(child)

    def _file_digest(self, file: Path) -> bytes:
        status = file.stat()
        version = (file, status.st_ctime_ns, status.st_size)
        if version not in self._files:
            head = f"{file.relative_to(self._root)}\0{status.st_mode & 0o100}\0"
            self._files[version] = hashlib.sha256(os.fsencode(head) + file.read_bytes()).digest()
        return self._files[version]


class Record(NamedTuple):
    key: str
    job: str
    result: str
    seconds: float
    # Why the job counts as not run.
    cause: str = ""


class Records:
    """A file for each stage, with a line for each run of a job. The last line of a key counts."""

    def __init__(self, folder: Path, tree: Tree) -> None:
        self._folder, self.tree = folder, tree

    def _read(self, stage: Stage) -> list[Record]:
        records = []
        with suppress(FileNotFoundError):
            for line in (self._folder / stage.name).read_text().splitlines():
                # The job of an unreadable line runs again.
                with suppress(ValueError, TypeError):
                    records.append(Record(*json.loads(line)))
        return records

    def add(self, stage: Stage, record: Record) -> None:
        self._folder.mkdir(parents=True, exist_ok=True)
        records = [*self._read(stage), record][-KEPT_RECORDS:]
        new = self._folder / f"{stage.name}.new"
        with new.open("w") as file:
            file.writelines(json.dumps(each) + "\n" for each in records)
            file.flush()
            os.fsync(file.fileno())
        new.replace(self._folder / stage.name)

    def _histories(self, stage: Stage) -> dict[Job, list[Record]]:
        by_key: dict[str, list[Record]] = {}
        for record in self._read(stage):
            by_key.setdefault(record.key, []).append(record)
        return {job: by_key.get(self.tree.key(job), []) for job in stage.jobs}

    def unfinished(self, stage: Stage) -> list[Job]:
        """The jobs that have no pass for this tree."""
        histories = self._histories(stage).items()
        return [job for job, runs in histories if not runs or runs[-1].result != PASSED]

    def status(self, stage: Stage) -> tuple[str, str]:
        """The state of a stage for this tree, and its details."""
        histories = [runs for runs in self._histories(stage).values() if runs]
        last = [runs[-1] for runs in histories]
        if failed := [record.job for record in last if record.result == FAILED]:
            return FAILED, listed(failed)
        passes = [record for record in last if record.result == PASSED]
        if len(passes) < len(stage.jobs):
            details = [f"{len(stage.jobs) - len(passes)} of {len(stage.jobs)} jobs remain"]
            if causes := stage.lacks() or [record.cause for record in last if record.cause]:
                details.append(listed(causes))
            return NOT_RUN, "; ".join(details)
        details = [f"{len(passes)} jobs, {duration(sum(record.seconds for record in passes))}"]
        # A pass of a repeated job does not explain its earlier failure.
        if unsteady := [runs[0].job for runs in histories if any(r.result == FAILED for r in runs)]:
            details.append(f"earlier runs on this tree did not pass: {listed(unsteady)}")
        return PASSED, "; ".join(details)


def listed(names: list[str]) -> str:
    return ", ".join(names[:4]) + (f" and {len(names) - 4} more" if len(names) > 4 else "")


def duration(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"
