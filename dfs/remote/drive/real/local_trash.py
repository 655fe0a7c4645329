"""Lists the local trash, and copies files out of it. Only the client changes the trash (D2)."""

import os
import shutil
import stat
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from dfs.remote.drive.real import renames
from dfs.remote.drive.real.journal import Journal
from dfs.remote.drive.real.settings import Own
from dfs.remote.drive.seams import TRASH


class TrashedFile(NamedTuple):
    """`path` is from the top. Unless it `has_place`, only the last name is known."""

    id: str
    path: bytes
    has_place: bool
    lost_ns: int
    size_bytes: int
    stored: Path


def listed(own: Own) -> list[TrashedFile]:
    """Return the newest first."""
    entries, files = Journal(own).trashed(), []
    for stored in Path(own.folder, os.fsdecode(TRASH.path)).glob("* *"):
        with suppress(FileNotFoundError):  # it has just expired
            found, entry = stored.lstat(), entries.get(os.fsencode(stored.name))
            id, _, name = stored.name.partition(" ")
            file = TrashedFile(
                id=id,
                path=entry.event.path if entry else os.fsencode(name),
                has_place=entry is not None,
                lost_ns=entry.time_ns if entry else found.st_ctime_ns,
                size_bytes=found.st_size,
                stored=stored,
            )
            if stat.S_ISREG(found.st_mode):
                files.append(file)
    return sorted(files, key=lambda one: (-one.lost_ns, one.path))


def copy_out(file: TrashedFile, target: Path) -> None:
    """Give a whole copy a free name. Raises OSError.

    Missing folders are made private, since they may have been so (D11).
    """
    for above in reversed(target.parents):
        if not above.is_dir():
            above.mkdir(0o700)
    descriptor, unfinished = tempfile.mkstemp("~", dir=target.parent)  # an ignored name
    try:
        with open(descriptor, "wb") as copy, file.stored.open("rb") as original:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fsync(descriptor)
        shutil.copystat(file.stored, unfinished)
        old, new = (renames.Path(None, os.fsencode(one)) for one in (unfinished, target))
        renames.rename(old, new, is_own=True)
    finally:
        Path(unfinished).unlink(missing_ok=True)
