"""A Samba server that keeps its state in one folder and listens only on the loopback interface."""

import os
import secrets
import signal
import socket
import subprocess
import time
from collections.abc import Iterable, Mapping
from pathlib import Path

FOLDERS = (
    *("private dir", "lock directory", "state directory", "cache directory"),
    *("pid directory", "ncalrpc dir"),
)


class Samba:
    """`shares` is text for smb.conf, such as the output of `martlet share smb`.

    Without a `port`, the server takes a free one.
    """

    password = secrets.token_hex(8)

    def __init__(
        self,
        folder: Path,
        shares: str,
        users: Iterable[str],
        port: int = 0,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        folder.mkdir(mode=0o755)
        with socket.create_server(("127.0.0.1", port)) as probe:
            self.port: int = probe.getsockname()[1]
        self.conf, self.log = folder / "smb.conf", folder / "log"
        settings = dict.fromkeys(FOLDERS, str(folder)) | {
            "log file": str(self.log),
            "interfaces": "127.0.0.1",
            "bind interfaces only": "yes",
            "smb ports": str(self.port),
            "netbios name": "gateway",
            "disable netbios": "yes",
            "load printers": "no",
        }
        lines = (f"{name} = {value}\n" for name, value in settings.items())
        self.conf.write_text("".join(["[global]\n", *lines, shares]))
        variables = {**os.environ, **(environment or {})}
        for user in users:
            subprocess.run(
                ["smbpasswd", "-c", self.conf, "-sa", user],
                input=f"{self.password}\n{self.password}\n".encode(),
                stdout=subprocess.DEVNULL,
                env=variables,
                check=True,
            )
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                ["smbd", "--foreground", "--no-process-group", "-s", self.conf, "-l", folder],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=variables,
                start_new_session=True,
            )
        self._await_start()

    def _await_start(self) -> None:
        deadline = time.monotonic() + 60
        while self._process.poll() is None and time.monotonic() < deadline:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    return
            time.sleep(0.05)
        self._process.kill()
        raise OSError(f"smbd has not started: {self.log.read_text()[-500:]}")

    def arguments(self, user: str, share: str) -> list[str]:
        """Return the arguments with which smbclient and smbtorture reach a share."""
        account = f"{user}%{self.password}"
        return [f"//127.0.0.1/{share}", "-s", str(self.conf), "-p", str(self.port), "-U", account]

    def run(self, user: str, share: str, commands: str, directory: Path | None = None) -> str:
        """Run smbclient in a local directory, and return its output. Raise OSError if it fails."""
        result = subprocess.run(
            ["smbclient", *self.arguments(user, share), "-c", commands],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=directory,
            timeout=600,
        )
        # A recursive command reports a failure only in its output.
        if result.returncode or "NT_STATUS_" in result.stdout:
            raise OSError(f"smbclient -c '{commands}': {result.stdout[-500:]}")
        return result.stdout

    def close(self) -> None:
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
