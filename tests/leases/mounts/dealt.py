"""Random operations, each dealt to one of two mounts, and done to a local directory as well.

After each step both have the same result or error, and what it concerned looks the same through
either mount. Descriptors stay open: the same place in the lists of both stands for the same file.
Some steps are those of other users, where the tests may act for them.
"""

import ctypes
import errno
import os
import random
import shutil
import stat
import tempfile
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from tests.leases.mounts.pace import Pace
from tests.leases.mounts.steps import KINDS, ON_DESCRIPTORS, OPENING, USERS, Kind, link_open
from tests.namespace.kernel_oracle import change_flags
from tests.support.syscalls import described, outcome

_LIBC = ctypes.CDLL(None)
CLONE_FS = 0x200  # the working directory, in unshare(2)
NAMES = ("a", "b", "c", "a/a", "a/b", "b/a", "b/b", "a/d", "a/d/a")
OPEN_AT_MOST = 6
# What the kernel says of a name before it asks the mount, which alone knows of flags.
REFUSED = "PermissionError", errno.EPERM
SOONER = (
    ("IsADirectoryError", errno.EISDIR),
    ("NotADirectoryError", errno.ENOTDIR),
    ("PermissionError", errno.EACCES),
)
NAMELESS = "FileNotFoundError", errno.ENOENT  # the same, of a link to a file that has lost its name


def deal(a: Path, b: Path, pace: Pace) -> None:
    """So many steps of one seed, which a failure names."""
    seed = random.SystemRandom().randrange(1 << 32)
    local = Path(tempfile.mkdtemp(prefix="dfs-dealt-"))
    for top in (a, local):
        top.chmod(0o777)
    _LIBC.unshare(CLONE_FS)
    table = _Table((a, b), local, random.Random(seed))
    try:
        for number in pace:
            table.step(f"seed {seed}, step {number}")
        assert _tree(a) == _tree(b) == _tree(local), f"seed {seed}"
    except AssertionError as error:
        error.add_note("\n".join((f"seed {seed}, after:", *table.log[-3:])))
        raise
    finally:
        table.close()
        _release(local)
        shutil.rmtree(local)


class _Table:
    """The mounts, the local directory, and what is open on each."""

    def __init__(self, mounts: tuple[Path, Path], local: Path, random_: random.Random) -> None:
        self._mounts, self._local, self._random = mounts, local, random_
        self._open: list[tuple[int, list[int], list[int]]] = []  # mount, there, here
        self.log: list[str] = []

    def step(self, where: str) -> None:
        """One operation, and a look at what it concerned."""
        random_ = self._random
        name, other = random_.choice(NAMES), random_.choice(NAMES)
        side, uid = random_.randrange(2), random_.choice((0, 0, *USERS))
        kind = random_.choice(KINDS)
        there, here = self._both(kind, side, uid, name, other)
        done = f"{kind.__name__} {'ab'[side]} {uid} {name} {other}: {here!r:.60}"
        self.log = [*self.log[-14:], done]
        told = "\n".join((where, *self.log))
        sooner = (*SOONER, NAMELESS) if kind is link_open else SOONER
        assert there == here or (here == REFUSED and there in sooner), (
            f"{there!r:.200} for {here!r:.200}, {told}"
        )
        for looked in (name, other):
            seen = [outcome(partial(_look, base / looked)) for base in self._mounts]
            expected = outcome(partial(_look, self._local / looked))
            for mount, found in zip("ab", seen, strict=True):
                assert found == expected, (
                    f"{mount}: {looked}: {found!r:.200} for {expected!r:.200}, {told}"
                )
        stats = [outcome(partial(_times, base / name)) for base in self._mounts]
        assert stats[0] == stats[1], f"{name}: {stats}, {told}"

    def _both(self, kind: Kind, side: int, uid: int, name: str, other: str) -> tuple[Any, Any]:
        lists: tuple[list[int], list[int]] = ([], [])
        if kind in ON_DESCRIPTORS:
            if not self._open:
                return None, None
            side, *found = self._random.choice(self._open)
            lists = (found[0], found[1])
        act = kind(self._random, name, other)
        there = _done(self._mounts[side], uid, partial(act, lists[0]))
        here = _done(self._local, uid, partial(act, lists[1]))
        if kind in OPENING and lists[0] and lists[1]:
            self._open.append((side, *lists))
        if len(self._open) > OPEN_AT_MOST:
            for descriptors in self._open.pop(0)[1:]:
                os.close(descriptors[0])
        return there, here

    def close(self) -> None:
        for _, there, here in self._open:
            os.close(there[0])
            os.close(here[0])


def _done(base: Path, uid: int, act: Callable[[], Any]) -> Any:
    """What comes of it in that directory, for that user: the result or the error."""
    # User and directory are those of this thread alone: others start servers meanwhile.
    before = os.getcwd()
    os.chdir(base)  # what is above may not be his
    _LIBC.setfsgid(uid)
    _LIBC.setfsuid(uid)
    try:
        return outcome(act)
    finally:
        _LIBC.setfsuid(os.geteuid())
        _LIBC.setfsgid(os.getegid())
        os.chdir(before)


def _release(base: Path) -> None:
    """Let everything be removed again."""
    for path in (p for p in base.rglob("*") if not p.is_symlink()):
        file = os.open(path, os.O_RDONLY)
        with suppress(PermissionError):  # then it has no flags
            change_flags(file, 0)
        os.close(file)


def _look(path: Path) -> tuple[object, ...]:
    """All that is to be the same through a mount as on a local disk."""
    found = path.lstat()
    content: object = None
    if stat.S_ISREG(found.st_mode):
        content = path.read_bytes()
    elif stat.S_ISDIR(found.st_mode):
        content = sorted(os.listdir(path))
    elif stat.S_ISLNK(found.st_mode):
        content = os.readlink(path)
    names = sorted(os.listxattr(path, follow_symlinks=False))
    values = [os.getxattr(path, name, follow_symlinks=False) for name in names]
    return described(found), content, names, values


def _times(path: Path) -> tuple[int, ...]:
    """What has to be the same through both mounts."""
    found = path.lstat()
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns


def _tree(base: Path) -> list[object]:
    return [(str(p.relative_to(base)), _look(p)) for p in sorted(base.rglob("*"))]
