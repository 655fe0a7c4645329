"""The lines of the table that each workload gives, and how to choose among them."""

import re

from workloads.place import Refused

Plan = dict[str, tuple[str, ...]]  # the lines wanted, by the workload that gives them
BLOCKS = {"1 MiB": 1 << 20, "128 KiB": 128 << 10, "4 KiB": 4 << 10}  # of the streams
AGES = ("packed", "fresh")
STATES = ("fresh", "snapshotted", "packed")  # of files that are changed
CHANGES = ("random overwrites", "synced overwrites", "synced appends to logs", "database updates")


def change_line(state: str, change: str) -> str:
    return f"{state} files: {change}, /s"


LINES: Plan = {
    "small-files": (
        "create small files, /s",
        "the same until they are synced, /s",
        "stat small files with a cold client, /s",
        "read small files with a cold client, /s",
    ),
    "large-directory": (
        "create in a large directory, /s",
        "list a large directory, /s",
        "unlink in a large directory, /s",
        "create in a large directory, cost against a small one",
        "list a large directory, cost against a small one",
        "unlink in a large directory, cost against a small one",
    ),
    "source-tree": (
        "untar, s",
        "cp -a, s",
        "rsync with nothing to do, s",
        "rm -rf right after cp -a, s",
        "git add, s",
        "git status, s",
        "rm -rf, s",
    ),
    "operations": (
        "missing name, p50 µs",
        "mkdir, p50 µs",
        "create, p50 µs",
        "rename, p50 µs",
        "unlink, p50 µs",
    ),
    "commits": (
        "sqlite transactions, /s",
        "sqlite in WAL mode, synchronous=NORMAL, /s",
        "open, append, close, /s",
        "4 KiB write + fsync, /s",
        "4 KiB write + fsync, p99 ms",
    ),
    "database": ("sqlite transactions in 1 MB, /s",),
    **{
        f"stream-{size}".replace(" ", ""): (
            f"write by {size}, MB/s",
            f"read by {size}, the client's dropped, MB/s",
            f"read by {size}, all caches dropped, MB/s",
        )
        for size in BLOCKS
    },
    "several": (
        "four writers, MB/s",
        "four readers, the client's dropped, MB/s",
        "four readers, MB/s",
    ),
    "random": ("random 4 KiB reads, /s", "random 4 KiB overwrites, /s"),
    "cached": (
        "cached preads through O_RDWR, /s",
        "cached sqlite selects, /s",
        "cached mappings of 16 MiB, /s",
    ),
    "copies": (
        "untar Python's library, s",
        "cp -a of Python's library, s",
        "rsync of Python's library, s",
        "cp -a of photos, s",
    ),
    **{
        state: (
            f"{state} stream, MiB/s",
            f"{state} streams by four, MiB/s",
            f"{state} random reads, /s",
            f"{state} random reads by eight, /s",
            f"{state} photos in order, /s",
            f"{state} photos shuffled, /s",
            f"{state} grep -r, files/s",
        )
        for state in AGES
    },
    "creating": (
        "two mounts creating, a directory each, /s",
        "two mounts creating in one directory, /s",
    ),
    "recalls": (
        "recall: chmod of what the other has seen, p50 µs",
        "recall: chmod of what the other has seen, p99 µs",
    ),
    "handing-over": (
        "a file handed to the other mount, p50 µs",
        "a file handed to the other mount, p99 µs",
    ),
    "idle": ("idle mount, % of a core",),
    **{f"changes-{state}": tuple(change_line(state, one) for one in CHANGES) for state in STATES},
}
HEADLINES = (  # what `--headlines` selects
    "write by 1 MiB, MB/s",
    "write by 4 KiB, MB/s",
    "read by 1 MiB, the client's dropped, MB/s",
    "four readers, the client's dropped, MB/s",
    "random 4 KiB reads, /s",
    "random 4 KiB overwrites, /s",
    "4 KiB write + fsync, /s",
    "sqlite transactions in 1 MB, /s",
    "untar, s",
)


def plan(workloads: str, only: str = "") -> Plan:
    """What `--workloads` and `--only` ask for. Raises Refused for a name that nothing has."""
    names = workloads.split(",")
    for name in names:
        if name not in LINES:
            raise Refused(f"no workload is called {name!r}: there are {', '.join(LINES)}")
    whole = {name: LINES[name] for name in names}
    return selected(whole, only) if only else whole


def phases(wanted: Plan) -> tuple[Plan, Plan]:
    """Changes follow all runs of the rest, since they freeze the data that is kept as fresh."""
    late = {name: lines for name, lines in wanted.items() if name.startswith("changes-")}
    return {name: lines for name, lines in wanted.items() if name not in late}, late


def selected(whole: Plan, only: str) -> Plan:
    """The lines that have one of these words in their names.

    Names of lines have commas themselves, each with a space after it: those do not separate.
    """
    words = re.split(r",(?! )", only)
    for word in words:
        if not word or not any(word in line for lines in whole.values() for line in lines):
            raise Refused(f"no line of these workloads has {word!r} in its name")
    wanted = {
        name: tuple(line for line in lines if any(word in line for word in words))
        for name, lines in whole.items()
    }
    return {name: lines for name, lines in wanted.items() if lines}
