"""Small blocks anywhere in a large file, as databases and images of disks have them."""

from dfs.cli.workloads import overwrite_at_random, read_at_random, write_blocks
from workloads.lines import BLOCKS
from workloads.place import Place, Results, Sizes


def at_random(place: Place, sizes: Sizes) -> Results:
    """Read by a cold client, from servers that may have them in memory; overwritten and synced."""
    path, turns = place.here / "file", range(sizes.blocks)
    write_blocks(path, range(max(1, sizes.mib // 2)), BLOCKS["1 MiB"])
    place.remount()
    work = {"reads": read_at_random, "overwrites": overwrite_at_random}
    return {
        (what := f"random 4 KiB {verb}, /s"): sizes.blocks
        / place.timed(what, lambda: do(path, turns), sizes.blocks)  # noqa: B023
        for verb, do in work.items()
    }
