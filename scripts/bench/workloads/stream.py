"""Large files written and read back, by one program or by four at once.

MB are 10**6 bytes. Writing includes fsync and close.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from dfs.cli.workloads import read_blocks, write_blocks
from workloads.lines import BLOCKS
from workloads.place import Place, Results, Sizes

PROGRAMS = 4


def stream(size: str, place: Place, sizes: Sizes) -> Results:
    """One file, in blocks of one size."""
    path, block = place.here / "stream", BLOCKS[size]
    mib = sizes.mib if size == "1 MiB" else max(1, sizes.mib // 4)
    count = (mib << 20) // block
    megabytes = count * block / 1e6

    def rate(what: str, work: Callable[[Path, range, int], None]) -> dict[str, float]:
        took_s = place.timed(what, lambda: work(path, range(count), block), count)
        return {what: megabytes / took_s}

    results = rate(f"write by {size}, MB/s", write_blocks)
    for dropped, drop in (("the client's", place.remount), ("all caches", place.renew)):
        if place.wants(what := f"read by {size}, {dropped} dropped, MB/s"):
            drop()
            results |= rate(what, read_blocks)
    return results


def several(place: Place, sizes: Sizes) -> Results:
    """A file for each program, in blocks of 1 MiB; read at last with all caches dropped."""
    block = BLOCKS["1 MiB"]
    count = max(1, sizes.mib // PROGRAMS)
    megabytes = PROGRAMS * count * block / 1e6
    paths = [place.here / str(number) for number in range(PROGRAMS)]

    def rate(what: str, work: Callable[[Path, range, int], None]) -> dict[str, float]:
        with ThreadPoolExecutor(PROGRAMS) as pool:
            each = partial(pool.map, lambda path: work(path, range(count), block), paths)
            return {what: megabytes / place.timed(what, lambda: list(each()), PROGRAMS * count)}

    results = rate("four writers, MB/s", write_blocks)
    for dropped, drop in ((", the client's dropped", place.remount), ("", place.renew)):
        if place.wants(what := f"four readers{dropped}, MB/s"):
            drop()
            results |= rate(what, read_blocks)
    return results
