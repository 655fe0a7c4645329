"""Programs that copy a tree from the local disk into the file system."""

import tempfile
from functools import partial
from pathlib import Path

from workloads.lines import LINES
from workloads.place import Place, Results, Sizes, run
from workloads.samples import write_library, write_pictures


def copies(place: Place, sizes: Sizes) -> Results:
    """Each program gets an empty directory. What it leaves is synced before the next begins."""
    with tempfile.TemporaryDirectory() as local:
        library, pictures = Path(local, "library"), Path(local, "pictures")
        archive = Path(local, "library.tar")
        write_library(library, sizes)
        write_pictures(pictures, sizes)
        run("tar", "-cf", archive, "-C", library, ".")
        commands: list[tuple[str | Path, ...]] = [
            ("tar", "-xf", archive, "-C"),
            ("cp", "-a", library),
            ("rsync", "-a", library),
            ("cp", "-a", pictures),
        ]
        results = {}
        for what, command in zip(LINES["copies"], commands, strict=True):
            if place.wants(what):
                target = tempfile.mkdtemp(dir=place.here)
                results[what] = place.timed(what, partial(run, *command, target))
        return results
