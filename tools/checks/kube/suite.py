"""Run the named tests, or all, on the node."""

import sys
import time
import traceback

from . import api, features, gateways, hazards, nodes, release, site
from .base import Failure, run, succeeds

# The modules register their tests in this order.
MODULES = (features, hazards, release, gateways, nodes)


def group(name: str) -> str:
    return site.TESTS[name].__module__.rpartition(".")[2]


def select(words: list[str]) -> list[str]:
    """Each word names a test or its module. Without words, all tests are selected."""
    return [name for name in site.TESTS if not words or {name, group(name)} & set(words)]


def describe_cluster() -> None:
    print(run("kubectl", "get", "pods,pvc", "--all-namespaces"))
    warnings = [event for event in api.items("events") if event.get("type") == "Warning"]
    for event in sorted(warnings, key=lambda each: int(each["metadata"]["resourceVersion"]))[-15:]:
        print(f"{event['involvedObject'].get('name')}: {event.get('message')}")


def attempt(name: str) -> bool:
    print(f"== {name}")
    start = time.monotonic()
    try:
        site.TESTS[name]()
        site.clean_up()
    except Exception:
        traceback.print_exc(file=sys.stdout)
        succeeds(describe_cluster)
        print(f"{name}: FAILED")
        return False
    print(f"   passed in {time.monotonic() - start:.0f} s")
    return True


def main(names: list[str]) -> int:
    passed = failed = 0
    needs_check = True
    try:
        for name in names:
            # An earlier run or a failed test may have left objects or a broken release.
            if needs_check:
                if not api.items("deployments", site.NAMESPACE):
                    site.install()
                site.await_release()
                site.clean_up()
            needs_check = not attempt(name)
            passed += not needs_check
            failed += needs_check
    except Failure as failure:
        print(f"the tests cannot go on: {failure}")
        succeeds(describe_cluster)
        failed = len(names) - passed
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
