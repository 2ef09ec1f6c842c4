"""The sentences of README.md that `figures` writes. They give only ratios that a run has shown."""

from collections.abc import Mapping

from paired import Estimate

Ratios = Mapping[str, Estimate]


def listed(items: list[str]) -> str:
    return " and ".join(filter(None, [", ".join(items[:-1]), items[-1]]))


def claims(ratios: Ratios, subjects: dict[str, str], unit: str) -> str:
    """State each gain or loss whose interval excludes 1, and name the other workloads."""
    shown = {text: ratios[name].ratio for name, text in subjects.items() if ratios[name].is_shown}
    sentences = []
    if shown:
        # A small difference needs a second digit, or it would read as 1.0.
        figures = [
            f"{ratio:.{1 + (abs(ratio - 1) < 0.1)}f} times for {text}"
            for text, ratio in shown.items()
        ]
        sentences.append(f"{unit} is {listed(figures)}.")
    if others := [text for text in subjects.values() if text not in shown]:
        sentences.append(f"There is no measurable difference for {listed(others)}.")
    return " ".join(sentences)


def one_client(ratios: Ratios, rival: str) -> str:
    subjects = {
        "untar": "unpacking an archive",
        "create_small": "creating small files",
        "seq_read_cold_1m": "large reads",
        "seq_write_1m": "large writes",
        "sqlite_txn": "SQLite transactions",
    }
    return (
        f"Against {rival}, with **one client in its own directories, no TLS, and data in memory**: "
        + claims(ratios, subjects, "Martlet's rate")
    )


def shared_files(ratios: Ratios, rival: str) -> str:
    subjects = {
        "walk_other": "walking the other client's tree",
        "tar_other": "archiving it",
        "job_handoff": "handing over small files",
        "locked_counter": "alternating on a locked file",
        "chmod_other": "changing the other client's tree",
        "rm_other": "removing it",
        "create_shared_j8": "creating files in one directory",
    }
    return f"Against {rival}, with **two clients and TLS**: " + claims(
        ratios, subjects, "Martlet's rate"
    )
