"""Reading a large file, photos and a source tree, either fresh or packed as they are after a day.

The data is written once for all runs, and then read once. So servers have it in memory, and a
client with a cache on its disk has it there. Each measurement follows a new mount.
"""

import os
import random
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from dfs.cli.workloads import SMALL_BYTES, read_at_random, read_blocks
from workloads.lines import LINES
from workloads.place import Place, Results, Sizes, run
from workloads.samples import write_libraries, write_library, write_pictures

MIB = 1 << 20
READERS = 4  # of shuffled files, and of streams
RANDOM_READERS = 8


def aged(state: str, place: Place, sizes: Sizes) -> Results:
    """`state` is "fresh" or "packed"."""
    top = (place.kept or place.here) / state
    if not top.exists():
        prepare(top, place, sizes)
    large, pictures, library = top / "large", top / "pictures", top / "library"
    mib = large.stat().st_size // MIB if large.exists() else 0
    # What is done, and how many operations that is.
    readings: list[tuple[Callable[[], object], int]] = [
        (partial(read_blocks, large, range(mib), MIB), mib),
        (partial(read_streams, top / "parts", mib), mib),
        (partial(read_at_random, large, range(sizes.aged_reads)), sizes.aged_reads),
        (partial(read_at_random_together, large, sizes.aged_reads), sizes.aged_reads),
        (partial(read_in_order, pictures), sizes.pictures),
        (partial(read_shuffled, pictures), sizes.pictures),
        (partial(grep, library), sum(path.is_file() for path in library.rglob("*"))),
    ]
    results = {}
    for what, (work, operations) in zip(LINES[state], readings, strict=True):
        if place.wants(what):
            place.remount()
            results[what] = operations / place.timed(what, work, operations)
    return results


def prepare(top: Path, place: Place, sizes: Sizes) -> None:
    """Write the data of the wanted lines."""
    top.mkdir()
    wanted = map(place.wants, LINES[top.name])
    stream, streams, at_random, together, in_order, shuffled, searched = wanted
    if stream or streams or at_random or together:
        write_libraries(top / "large", sizes)
    if streams:
        write_parts(top / "large", top / "parts")
    if in_order or shuffled:
        write_pictures(top / "pictures", sizes)
    if searched:
        write_library(top / "library", sizes)
    place.remount()
    if top.name == "packed":
        place.pack(top)
    run("find", top, "-type", "f", "-exec", "cat", "{}", "+")
    place.keep_in_memory()


def write_parts(large: Path, folder: Path) -> None:
    """Write a file for each stream. A program that copies might clone them instead."""
    folder.mkdir()
    part_bytes = large.stat().st_size // READERS
    with open(large, "rb") as file:
        for number in range(READERS):
            (folder / str(number)).write_bytes(file.read(part_bytes))


def read_streams(folder: Path, most_mib: int) -> None:
    with ThreadPoolExecutor(READERS) as pool:
        list(pool.map(lambda path: read_blocks(path, range(most_mib), MIB), folder.iterdir()))


def read_at_random_together(path: Path, count: int) -> None:
    """Each reader opens the file itself, and has its own share of the reads."""
    offsets = random.Random(1).choices(range(0, path.stat().st_size, SMALL_BYTES), k=count)

    def read_share(number: int) -> None:
        with open(path, "rb", buffering=0) as file:
            for offset in offsets[number::RANDOM_READERS]:
                os.pread(file.fileno(), SMALL_BYTES, offset)

    with ThreadPoolExecutor(RANDOM_READERS) as pool:
        list(pool.map(read_share, range(RANDOM_READERS)))


def read_file(path: Path) -> None:
    path.read_bytes()


def read_in_order(folder: Path) -> None:
    for path in sorted(folder.iterdir()):
        read_file(path)


def read_shuffled(folder: Path) -> None:
    paths = sorted(folder.iterdir())
    random.Random(1).shuffle(paths)
    with ThreadPoolExecutor(READERS) as pool:
        list(pool.map(read_file, paths))


def grep(folder: Path) -> None:
    """The output goes to a pipe: grep stops at a file's first match if it writes to /dev/null."""
    subprocess.run(["grep", "-rc", "import", folder], stdout=subprocess.PIPE, check=True)
