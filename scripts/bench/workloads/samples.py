"""Data like that of users, none of which comes from this repository."""

import os
import random
import shutil
import sysconfig
from pathlib import Path

from workloads.place import Sizes

PICTURE_BYTES = 40_000, 180_000  # 110 kB on average
NO_SOURCE = shutil.ignore_patterns("*-packages", "test", "config-*", "__pycache__")


def write_libraries(path: Path, sizes: Sizes) -> None:
    """Write one large file of this machine's shared libraries. It compresses to about a third."""
    wanted_bytes = sizes.aged_mib << 20
    with open(path, "wb") as file:
        for folder, below, names in os.walk("/usr/lib"):
            below.sort()
            for library in sorted(Path(folder, name) for name in names if ".so" in name):
                if not library.is_symlink():
                    file.write(library.read_bytes()[: wanted_bytes - file.tell()])
                if file.tell() == wanted_bytes:
                    return


def write_pictures(folder: Path, sizes: Sizes) -> None:
    """Write files that have the size of small photos, and do not compress either."""
    folder.mkdir()
    chance = random.Random(1)
    for number in range(sizes.pictures):
        size_bytes = chance.randint(*PICTURE_BYTES)
        (folder / f"{number:06}.jpg").write_bytes(os.urandom(size_bytes))


def write_library(folder: Path, sizes: Sizes) -> None:
    """Copy Python's standard library, without its tests."""
    source = Path(sysconfig.get_paths()["stdlib"], sizes.library_folder)
    shutil.copytree(source, folder, symlinks=True, ignore=NO_SOURCE)
