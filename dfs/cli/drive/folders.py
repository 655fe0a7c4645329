"""Finds the synced folder that a command means."""

import os
from contextlib import suppress
from unicodedata import normalize

from dfs.errors import Code, Failure
from dfs.remote.drive.names import SHARED
from dfs.remote.drive.real import settings
from dfs.remote.drive.real.settings import Own


def all_folders() -> list[Own]:
    """Raises Failure CONFIG if there is none."""
    found = settings.synced_folders()
    if not found:
        raise Failure(Code.CONFIG, "no folder is synced yet: `dfs drive add FOLDER` begins")
    return found


def is_within(path: str, folder: str) -> bool:
    return os.path.join(path, "").startswith(os.path.join(folder, ""))


def spelled(path: str) -> str:
    """Return an absolute path, with accents and capitals as its directories have them."""
    if not os.path.lexists(path):
        path = os.path.expanduser(path)  # the shells of Windows do not
    above, name = os.path.split(os.path.abspath(path))
    if not name:
        return above
    above = spelled(above)
    with suppress(OSError):
        if name not in (listed := os.listdir(above)):
            exists = os.path.lexists(os.path.join(above, name))
            for other in listed:
                ours, theirs = normalize("NFC", name), normalize("NFC", other)
                if ours == theirs or (exists and ours.casefold() == theirs.casefold()):
                    return os.path.join(above, other)
    return os.path.join(above, name)


def containing(path: str) -> tuple[Own, bytes]:
    """Return the folder that has a path, and the path from its top. It need not exist."""
    above, name = os.path.split(path := spelled(path))
    for real in (os.path.join(os.path.realpath(above), name), os.path.realpath(path)):
        for own in reversed(all_folders()):  # a share before its outer folder
            if is_within(real, own.folder):
                return own, os.fsencode(real[len(own.folder) :].strip(os.sep).replace(os.sep, "/"))
    raise Failure(Code.CONFIG, f"{path} is in no synced folder: `dfs drive status` lists them")


def below(path: str | None) -> list[tuple[Own, bytes]]:
    """Like `containing`, followed by the accepted shares below that path; all without one."""
    if not path:
        return [(own, b"") for own in all_folders()]
    own, inner = containing(path)
    shares = own.shares() if inner in (b"", SHARED) else []
    return [(own, inner), *((one, b"") for one in shares)]


def meant(folder: str | None) -> list[Own]:
    """Return the folder with that top; all without one."""
    if folder is None:
        return all_folders()
    own, inner = containing(folder)
    if inner:
        raise Failure(Code.CONFIG, f"this is for a whole synced folder: name {own.folder}")
    return [own]
