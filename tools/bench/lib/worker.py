"""The process that runs a suite's workloads on one target, one at a time as `compare` asks.

A request is a line with the name of a workload, or END_ROUND. The reply is a line for each figure,
followed by DONE or FAILED. The process lives for all rounds, so it generates its inputs only once.
"""

import subprocess
import threading

from .results import Figure

END_ROUND, DONE, FAILED = "end-round", "done", "failed"


class Worker:
    def __init__(self, command: list[str]) -> None:
        self._process = subprocess.Popen(
            [*command, "--serve"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )
        self.pid = self._process.pid

    def ask(self, request: str) -> tuple[dict[Figure, float], bool]:
        """Return the figures, and whether the request succeeded. It fails if the process ended."""
        assert self._process.stdin and self._process.stdout
        figures: dict[Figure, float] = {}
        try:
            self._process.stdin.write(f"{request}\n".encode())
        except BrokenPipeError:
            return figures, False
        watchdog = threading.Timer(3600, self._process.kill)
        watchdog.start()
        try:
            while "\t" in (line := self._process.stdout.readline().decode().strip()):
                name, value, unit, better = line.split("\t")
                figures[Figure(name, unit, better)] = float(value)
        finally:
            watchdog.cancel()
        return figures, line == DONE

    def close(self) -> None:
        self._process.terminate()
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
