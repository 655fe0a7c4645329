"""Many small files: created, then their attributes and contents asked for by a cold client."""

import os

from dfs.cli.workloads import create_files, small_file
from workloads.place import Place, Results, Sizes, sync, timed


def small_files(place: Place, sizes: Sizes) -> Results:
    """One process; each question is put after the client was renewed."""
    paths = [small_file(place.here, number) for number in range(sizes.files)]
    with place.metered("create small files, /s", sizes.files):
        created_s = timed(lambda: create_files(place.here, range(sizes.files)))
        synced_s = timed(lambda: sync(place.here))
    place.renew()
    what = "stat small files with a cold client, /s"
    asked_s = place.timed(what, lambda: [os.stat(path) for path in paths], sizes.files)
    place.renew()
    what = "read small files with a cold client, /s"
    read_s = place.timed(what, lambda: [path.read_bytes() for path in paths], sizes.files)
    return {
        "create small files, /s": sizes.files / created_s,
        "the same until they are synced, /s": sizes.files / (created_s + synced_s),
        "stat small files with a cold client, /s": sizes.files / asked_s,
        "read small files with a cold client, /s": sizes.files / read_s,
    }
