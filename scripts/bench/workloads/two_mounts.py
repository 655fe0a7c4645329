"""Two mounts that work beside each other, and two that want the same."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dfs.cli.workloads import SMALL_BYTES
from workloads.place import Place, Results, Sizes, percentile, timed

PATIENCE_S = 30.0


def creating(place: Place, sizes: Sizes) -> Results:
    """Small files, by both at once: each in a directory of its own, then in one."""
    for name in ("first", "second", "common"):
        (place.here / name).mkdir()
    count = sizes.files // 2
    own = both_create(place.here / "first", place.there / "second", count)
    common = both_create(place.here / "common", place.there / "common", count)
    return {
        "two mounts creating, a directory each, /s": own,
        "two mounts creating in one directory, /s": common,
    }


def both_create(first: Path, second: Path, count: int) -> float:
    """Files per second, of both together."""
    names = [[first / f"a{n}" for n in range(count)], [second / f"b{n}" for n in range(count)]]
    with ThreadPoolExecutor(2) as pool:
        return 2 * count / timed(lambda: list(pool.map(create, names)))


def create(paths: list[Path]) -> None:
    data = os.urandom(SMALL_BYTES)
    for path in paths:
        path.write_bytes(data)


def recalls(place: Place, sizes: Sizes) -> Results:
    """A mode changed by one mount while the other believes the old one."""
    (place.here / "file").touch()
    waits_s = []
    for turn in range(sizes.turns):
        os.stat(place.there / "file")
        mode = 0o600 + turn % 2
        waits_s.append(timed(lambda: os.chmod(place.here / "file", mode)))  # noqa: B023
    return {
        "recall: chmod of what the other has seen, p50 µs": percentile(waits_s, 0.5) * 1e6,
        "recall: chmod of what the other has seen, p99 µs": percentile(waits_s, 0.99) * 1e6,
    }


def handing_over(place: Place, sizes: Sizes) -> Results:
    """A small file written by the mounts in turn, and read by the other until it is the new one."""
    sides = [place.here / "file", place.there / "file"]
    waits_s = []
    for turn in range(sizes.turns):
        writer, reader = sides if turn % 2 else reversed(sides)
        content = str(turn).encode().ljust(SMALL_BYTES)
        waits_s.append(timed(lambda: hand_over(writer, reader, content)))  # noqa: B023
    return {
        "a file handed to the other mount, p50 µs": percentile(waits_s, 0.5) * 1e6,
        "a file handed to the other mount, p99 µs": percentile(waits_s, 0.99) * 1e6,
    }


def hand_over(writer: Path, reader: Path, content: bytes) -> None:
    writer.write_bytes(content)
    give_up_at = time.monotonic() + PATIENCE_S
    while reader.read_bytes() != content:
        if time.monotonic() > give_up_at:
            raise TimeoutError(f"{reader} is still the old one after {PATIENCE_S:.0f} s")
