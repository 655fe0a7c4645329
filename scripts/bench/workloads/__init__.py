"""Workloads for any mounted directory, a module for each idea, by the names they are chosen by."""

from collections.abc import Callable
from functools import partial

from workloads.aged import aged
from workloads.at_random import at_random
from workloads.cached import cached
from workloads.changes import changes
from workloads.commits import commits, database
from workloads.copies import copies
from workloads.idle import idle
from workloads.large_directory import large_directory
from workloads.lines import BLOCKS, STATES
from workloads.operations import operations
from workloads.place import Place, Results, Sizes
from workloads.small_files import small_files
from workloads.source_tree import source_tree
from workloads.stream import several, stream
from workloads.two_mounts import creating, handing_over, recalls

Workload = Callable[[Place, Sizes], Results]
WORKLOADS: dict[str, Workload] = {
    "small-files": small_files,
    "large-directory": large_directory,
    "source-tree": source_tree,
    "operations": operations,
    "commits": commits,
    "database": database,
    **{f"stream-{size}".replace(" ", ""): partial(stream, size) for size in BLOCKS},
    "several": several,
    "random": at_random,
    "cached": cached,
    "copies": copies,
    "packed": partial(aged, "packed"),  # first, since packing freezes all chunks that exist
    "fresh": partial(aged, "fresh"),
    "creating": creating,
    "recalls": recalls,
    "handing-over": handing_over,
    "idle": idle,
    **{f"changes-{state}": partial(changes, state) for state in STATES},
}
