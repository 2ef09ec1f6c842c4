"""Install what is missing, build, and run tests. Without options, run the whole stage ci."""

import argparse
import re
import signal
import sys

from . import quick, stages
from .jobs import ROOT, Stage
from .plans import BUILD, Plan, print_status, run, select, toolchain
from .records import Records, Tree


def make_parser(table: list[Stage]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="tools/test",
        description=__doc__,
        epilog="stages:\n" + "\n".join(f"  {stage.name:12}{stage.summary}" for stage in table),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_mutually_exclusive_group().add_argument
    add("--all", action="store_true", help="run every job that has not passed for this tree")
    add("--status", action="store_true", help="list the stages; exit with 0 if all have passed")
    add(
        "--stage",
        nargs="+",
        action="extend",
        metavar="NAME[:JOBS]",
        help="continue these stages, or repeat those that have passed; "
        "JOBS is a regular expression that selects jobs, which then always run",
    )
    add(
        "--quick",
        nargs="*",
        metavar="MODULE[.SUITE]",
        help="build and run only these tests (default: the unit tests of the changed modules)",
    )
    return parser


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    records = Records(BUILD / "stages", Tree(ROOT, toolchain()))
    table = stages.table(records.tree)
    parser = make_parser(table)
    options = parser.parse_args()
    if options.status:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        return 0 if print_status(table, records) else 1
    plan: Plan
    if options.all:
        plan = [(stage, jobs) for stage in table if (jobs := records.unfinished(stage))]
    elif options.stage:
        try:
            plan = [select(text, table, records) for text in dict.fromkeys(options.stage)]
        except (ValueError, re.error) as error:
            parser.error(str(error))
    else:
        stage = table[0] if options.quick is None else quick.stage(options.quick)
        plan = [(stage, list(stage.jobs))]
    runner, is_complete = run(plan, records, BUILD / "test-logs")

    records.tree.refresh()
    has_all_passed = options.quick is None and print_status(table, records)
    for test in runner.skipped:
        print(f"skipped: {test}")
    print(f"{runner.passed} passed, {runner.failed} failed, {len(runner.skipped)} skipped")
    if options.all:
        return 0 if has_all_passed else 1
    # Without root, the plain command skips some tests and still succeeds.
    return 1 if runner.failed or not is_complete or (options.stage and runner.skipped) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        print("martlet: interrupted; --all and --stage continue with the remaining jobs")
        sys.exit(130)
