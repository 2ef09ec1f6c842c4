"""The paths inside the cluster, and the ways to run a command and to wait."""

import subprocess
import time
from collections.abc import Callable
from ipaddress import IPv4Network, IPv6Network
from pathlib import Path
from typing import NamedTuple, TypeVar

# isolate.sh binds these three folders.
TOOLS = Path("/run/test/tools")
PACKAGES = Path("/run/test/packages")
STATE = Path("/run/test/state")


class Network(NamedTuple):
    """These addresses exist only in the cluster's network namespace."""

    services: IPv4Network | IPv6Network
    pods: IPv4Network | IPv6Network

    def node(self, number: int, offset: int = 0) -> str:
        """A node has a block of 100 addresses. Its pods get those after its own."""
        return str(self.pods[100 * (number - 1) + 1 + offset])


def bracketed(address: str) -> str:
    return f"[{address}]" if ":" in address else address


IS_IPV6 = (STATE / "ipv6").exists()
NETWORK = (
    Network(IPv6Network("fd00:96::/112"), IPv6Network("fd00:244::/64"))
    if IS_IPV6
    else Network(IPv4Network("10.96.0.0/24"), IPv4Network("10.244.0.0/24"))
)
API_ADDRESS = str(NETWORK.services[1])
TEST_IMAGE = "localhost/test:1"
ENVIRONMENT = {
    "PATH": f"{PACKAGES}/conda/bin:{PACKAGES}/debian/usr/bin:{PACKAGES}/debian/usr/sbin:"
    "/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": str(STATE),
    "KUBECONFIG": str(STATE / "kubeconfig"),
    "PYTHONPATH": f"{TOOLS}/checks:{TOOLS}",
    "PYTHONDONTWRITEBYTECODE": "1",
    "PYTHONUNBUFFERED": "1",
    "LC_ALL": "C.UTF-8",
}
# Only a hang reaches this limit, even on a busy machine.
PATIENCE = 400

Value = TypeVar("Value")


class Failure(Exception):
    pass


def run(*command: str | Path, given: str = "", limit: float = PATIENCE) -> str:
    """Return the output of a command that must succeed."""
    name = " ".join(map(str, command))
    try:
        result = subprocess.run(command, input=given, capture_output=True, text=True, timeout=limit)
    except subprocess.TimeoutExpired:
        raise Failure(f"{name}: no end within {limit} s") from None
    if result.returncode:
        raise Failure(f"{name}: exit {result.returncode}\n{result.stdout}{result.stderr}".strip())
    return result.stdout


def wait(what: str, probe: Callable[[], Value | None], limit: float = PATIENCE) -> Value:
    """Repeat `probe` until its result is true, and return that."""
    end = time.monotonic() + limit
    while not (result := probe()):
        if time.monotonic() > end:
            raise Failure(f"not within {limit} s: {what}")
        time.sleep(0.5)
    return result


def succeeds(action: Callable[[], object]) -> bool:
    try:
        action()
    except (Failure, OSError):
        return False
    return True


def expect(found: object, wanted: object) -> None:
    if found != wanted:
        raise Failure(f"expected {wanted!r}, found {found!r}")


def expect_failure(text: str, action: Callable[[], object]) -> None:
    """The last lines of the failure must contain `text`; the first has the command."""
    try:
        action()
    except Failure as failure:
        if text not in str(failure).partition("\n")[2]:
            raise Failure(f"expected a failure with '{text}', found: {failure}") from None
        return
    raise Failure(f"expected a failure with '{text}', but the action succeeded")
