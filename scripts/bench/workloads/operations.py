"""How long a program waits for one operation on a name: the median over many names."""

import os
import statistics
from collections.abc import Callable
from functools import partial

from workloads.place import Place, Results, Sizes, timed

Work = Callable[[str], object]


def operations(place: Place, sizes: Sizes) -> Results:
    """Each operation on names of its own, which were not asked for before."""
    names = [f"{place.here}/{n}" for n in range(sizes.operations)]

    def median_us(what: str, work: Work) -> float:
        with place.metered(what, len(names)):
            return statistics.median(timed(partial(work, name)) for name in names) * 1e6

    work: dict[str, Work] = {
        "missing name, p50 µs": os.path.lexists,
        "mkdir, p50 µs": lambda name: os.mkdir(f"{name}.directory"),
        "create, p50 µs": create,
        "rename, p50 µs": lambda name: os.rename(name, f"{name}.renamed"),
        "unlink, p50 µs": lambda name: os.unlink(f"{name}.renamed"),
    }
    return {what: median_us(what, do) for what, do in work.items()}


def create(name: str) -> None:
    os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY))
