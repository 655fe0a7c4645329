"""One large directory, and what an entry costs there against one of a small directory.

That must stay near one: whatever grows with the directory shows here.
"""

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from workloads.place import Place, Results, Sizes

SMALL = 500


def large_directory(place: Place, sizes: Sizes) -> Results:
    """Empty files: made, listed with attributes by a cold client, removed."""
    counts = {place.here / "small": SMALL, place.here / "large": sizes.large_directory}

    def costs(verb: str, work: Callable[[Path, int], None]) -> list[float]:
        """Of an entry; the processor time noted last is that of the large directory."""
        return [
            place.timed(f"{verb} a large directory, /s", partial(work, directory, count), count)
            / count
            for directory, count in counts.items()
        ]

    for directory in counts:
        directory.mkdir()
    created = costs("create in", create)
    place.renew()
    listed = costs("list", list_with_attributes)
    return figures({"create in": created, "list": listed, "unlink in": costs("unlink in", unlink)})


def figures(costs: dict[str, list[float]]) -> Results:
    results = {f"{verb} a large directory, /s": 1 / large for verb, (_, large) in costs.items()}
    for verb, (small, large) in costs.items():
        results[f"{verb} a large directory, cost against a small one"] = large / small
    return results


def names(directory: Path, count: int) -> list[str]:
    return [f"{directory}/{n:06d}" for n in range(count)]


def create(directory: Path, count: int) -> None:
    for name in names(directory, count):
        os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY))


def list_with_attributes(directory: Path, _: int) -> None:
    for entry in os.scandir(directory):
        entry.stat()


def unlink(directory: Path, count: int) -> None:
    for name in names(directory, count):
        os.unlink(name)
