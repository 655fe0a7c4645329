"""Measures what dumps take and need of a master's disk. All calls block."""

from contextlib import closing, suppress

from dfs.runtime.disk import Disk
from master.backup import file_names

DIRECTORY = "snapshots"


def files_in(disk: Disk, directory: str) -> list[str]:
    return disk.list_directory(directory) if disk.exists(directory) else []


def names_in(disk: Disk, directory: str) -> list[str]:
    """Return the names of the finished dumps."""
    return [name for name in files_in(disk, directory) if name.endswith(file_names.DUMP_SUFFIX)]


def sizes_in(disk: Disk, directory: str) -> dict[str, int]:
    """Return what deleting each dump would free, with its files of changes."""
    sizes = {name: size_of(disk, f"{directory}/{name}") for name in names_in(disk, directory)}
    for name in files_in(disk, directory):
        if (dump := file_names.dump_of(name)) in sizes:
            sizes[dump] += size_of(disk, f"{directory}/{name}")
    return sizes


def size_of(disk: Disk, path: str) -> int:
    """A dump that was deleted meanwhile has 0 bytes."""
    with suppress(FileNotFoundError), closing(disk.open(path)) as file:
        return file.size()
    return 0


def lacking_bytes(disk: Disk, data_dir: str, *, state_bytes: int, reserve_bytes: int) -> int:
    """Return how much space a new dump would lack even without all old ones.

    It needs a copy of the state, and is at most as large as that. One old dump stays until the copy
    is made, so its space serves only for the new dump. That matters after the state has shrunk.
    """
    directory = f"{data_dir}/{DIRECTORY}"
    lacking = 2 * state_bytes + reserve_bytes - disk.space(data_dir).free_bytes
    if lacking > 0:
        sizes = sizes_in(disk, directory).values()
        largest = max(sizes, default=0)
        lacking -= sum(sizes) - largest + min(largest, state_bytes)
    return max(0, lacking)
