"""Local cells with real processes."""

import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

DEADLINE_SECONDS = 180
Result = subprocess.CompletedProcess[bytes]


class Violation(Exception):
    """The cell disagrees with the model."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


def eventually(what: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        require(time.monotonic() < end, f"waited in vain until {what}")
        time.sleep(0.3)


def describe(result: Result) -> str:
    return f"{' '.join(result.args[1:])}: exit {result.returncode}: {result.stderr[-600:]!r}"


class Cell:
    """A cell with one mount that writes, and one that only reads."""

    def __init__(self, program: str, folder: Path) -> None:
        self.program, self.path = program, folder / "cell"
        self.writer, self.reader = f"{folder}/writer", f"{folder}/reader"

    def start(self, *options: str) -> None:
        os.makedirs(self.reader)
        self.run("up", str(self.path), "--mount", self.writer, *options)
        self.run("mount", str(self.path), self.reader)

    def stop(self) -> None:
        if os.path.ismount(self.reader):
            self.attempt("umount", self.reader)
        if self.path.exists():
            self.run("down", str(self.path))

    def crash(self, member: str) -> None:
        """Kills a server and starts it again."""
        pid = int((self.path / "pids" / member).read_text().split()[0])
        os.kill(pid, signal.SIGKILL)
        eventually(f"{member} has ended", lambda: not os.path.exists(f"/proc/{pid}/exe"))
        self.run("up", str(self.path), "--mount", self.writer)

    def spawn(self, *words: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [self.program, *words], env=os.environ | {"MARTLET_CELL": str(self.path)},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )

    def attempt(
        self, *words: str, data: bytes = b"", interrupt: tuple[float, int] | None = None
    ) -> Result:
        """`interrupt` is a delay in seconds, and the signal that follows it."""
        delay, number = interrupt or (DEADLINE_SECONDS, signal.SIGKILL)
        with self.spawn(*words) as process:
            timer = threading.Timer(delay, process.send_signal, [number])
            timer.start()
            output, errors = process.communicate(data)
            timer.cancel()
        result = subprocess.CompletedProcess(process.args, process.returncode, output, errors)
        require(interrupt or result.returncode >= 0, f"crashed or hung: {describe(result)}")
        return result

    def run(self, *words: str, data: bytes = b"") -> bytes:
        result = self.attempt(*words, data=data)
        require(result.returncode == 0, describe(result))
        return result.stdout

    def query(self, *words: str) -> Any:
        return json.loads(self.run(*words, "--json"))

    def snapshots(self, volume: str) -> list[str]:
        rows = self.query("snapshot", "list", volume)["snapshots"]
        return [row["id"] for row in rows if row["kind"] != "temporary"]

    def volumes(self) -> dict[str, Any]:
        return {row["id"]: row for row in self.query("volume", "list")["volumes"]}
