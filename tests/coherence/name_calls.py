"""A program's calls on names, each of them recorded, and the board on which programs post them.

Names are relative to the working directory. So when a killed mount is detached, its programs get
errors, and do not find the empty directory below it.
"""

import errno
import mmap
import os
import random
import stat
import zlib
from collections.abc import Callable
from itertools import count
from time import monotonic

from tests.coherence.history import FILE_MODE, NEVER, Act, Contents
from tests.coherence.programs import Program, shared_numbers

FILE_BYTES = 64
SLOTS, SLOT_BYTES = 64, 64
READ_SHARE = 0.2  # of the looks open the file and read it
_REFUSALS = {
    Act.CREATE: (errno.ENOENT, errno.EEXIST),
    Act.MKDIR: (errno.ENOENT, errno.EEXIST),
    Act.LINK: (errno.ENOENT, errno.EEXIST),
    Act.RMDIR: (errno.ENOENT, errno.ENOTEMPTY),
    Act.FILL: (),
}


class Board:
    """The names that are about to change, or just have. It only tells programs where to look."""

    def __init__(self) -> None:
        self._slots, self._posted = mmap.mmap(-1, SLOTS * SLOT_BYTES), shared_numbers(1)

    def post(self, *names: str) -> None:
        for name in names:
            text = name.encode().ljust(SLOT_BYTES - 4)
            at = int(self._posted[0]) % SLOTS * SLOT_BYTES
            self._slots[at : at + SLOT_BYTES] = text + zlib.crc32(text).to_bytes(4)
            self._posted[0] += 1

    def pick(self) -> str:
        """Mostly one of the latest. Empty if its slot is unused, or just being written."""
        age = int(SLOTS ** random.random())
        at = (int(self._posted[0]) - age) % SLOTS * SLOT_BYTES
        slot = self._slots[at : at + SLOT_BYTES]
        is_whole = zlib.crc32(slot[:-4]).to_bytes(4) == slot[-4:]
        return slot[:-4].decode().rstrip() if is_whole else ""


class Names:
    """Changes return whether they succeeded. An error that is no plain refusal ends the program."""

    def __init__(self, me: Program, board: Board) -> None:
        self._me, self._board, self._labels = me, board, count()
        os.chdir(me.directory)

    def label(self) -> str:
        """For a file or a name that no other call has."""
        return f"p{os.getpid()}-{next(self._labels)}"

    def _call(self, act: Act, work: Callable[[], dict | None], **fields: object) -> bool:
        """`work` may return further fields."""
        began = monotonic()
        if act not in (Act.LOOK, Act.LIST):
            self._me.record(act, began, NEVER, **fields)
        try:
            fields |= work() or {}
        except OSError as error:
            if error.errno not in _REFUSALS.get(act, (errno.ENOENT,)):
                raise OSError(error.errno, f"{error.strerror}: {act} {fields}") from None
            fields["refusal"] = errno.errorcode[error.errno]
        ended = fields.pop("ended", None) or monotonic()
        self._me.record(act, began, ended, **fields)
        return "refusal" not in fields

    def _change(self, act: Act, work: Callable[[], dict | None], **fields: object) -> bool:
        names = [fields[key] for key in ("name", "to") if key in fields]
        self._board.post(*names)
        is_done = self._call(act, work, **fields)
        self._board.post(*names)
        return is_done

    def create(self, name: str, file: str, *, is_filled: bool = True) -> bool:
        descriptor = -1

        def opens() -> dict:
            nonlocal descriptor
            descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, FILE_MODE)
            return {"ended": monotonic(), "inode": os.fstat(descriptor).st_ino}

        def fills() -> None:
            assert os.write(descriptor, file.encode().ljust(FILE_BYTES)) == FILE_BYTES

        if not self._change(Act.CREATE, opens, name=name, file=file):
            return False
        if is_filled:
            self._call(Act.FILL, fills, name=name, file=file)
        os.close(descriptor)
        return True

    def mkdir(self, name: str, file: str) -> bool:
        return self._change(Act.MKDIR, lambda: os.mkdir(name), name=name, file=file)

    def link(self, name: str, to: str, file: str) -> bool:
        return self._change(Act.LINK, lambda: os.link(name, to), name=name, to=to, file=file)

    def rename(self, name: str, to: str, file: str) -> bool:
        return self._change(Act.RENAME, lambda: os.rename(name, to), name=name, to=to, file=file)

    def unlink(self, name: str) -> bool:
        return self._change(Act.UNLINK, lambda: os.unlink(name), name=name)

    def rmdir(self, name: str) -> bool:
        return self._change(Act.RMDIR, lambda: os.rmdir(name), name=name)

    def chmod(self, name: str, file: str) -> bool:
        """To a random mode, in which everybody may still read it."""
        mode = 0o444 | random.getrandbits(9)
        return self._change(
            Act.CHMOD, lambda: os.chmod(name, mode), name=name, file=file, mode=mode
        )

    def sync(self) -> None:
        descriptor = os.open(".", os.O_RDONLY)
        with self._me.calling(Act.SYNC):
            os.fsync(descriptor)
        os.close(descriptor)

    def stat(self, name: str) -> bool:
        return self._call(Act.LOOK, lambda: _described(os.stat(name)), name=name)

    def read(self, name: str) -> bool:
        return self._call(Act.LOOK, lambda: _read(name), name=name)

    def look(self, name: str) -> bool:
        return self.read(name) if random.random() < READ_SHARE else self.stat(name)

    def look_around(self, times: int) -> None:
        """At names from the board."""
        for name in filter(None, (self._board.pick() for _ in range(times))):
            self.look(name)

    def listing(self, directory: str) -> dict[str, bool]:
        """Returns the names with their directory, and whether each is a directory itself."""
        entries: list[os.DirEntry] = []

        def lists() -> dict:
            with os.scandir(directory or ".") as found:
                entries.extend(found)
            return {"entries": [(entry.name, entry.inode()) for entry in entries]}

        self._call(Act.LIST, lists, name=directory)
        return {os.path.join(directory, entry.name): entry.is_dir() for entry in entries}


def _described(found: os.stat_result) -> dict:
    by_size = {0: Contents.EMPTY, FILE_BYTES: Contents.UNREAD}
    file = by_size.get(found.st_size, f"(of {found.st_size} bytes)")
    file = Contents.DIRECTORY if stat.S_ISDIR(found.st_mode) else file
    return {"inode": found.st_ino, "mode": stat.S_IMODE(found.st_mode), "file": file}


def _read(name: str) -> dict:
    descriptor = os.open(name, os.O_RDONLY)
    try:
        fields = _described(os.fstat(descriptor))
        if fields["file"] in (Contents.EMPTY, Contents.UNREAD):
            data = os.read(descriptor, 2 * FILE_BYTES)
            label = data.decode("latin-1").rstrip(" ") if len(data) == FILE_BYTES else repr(data)
            fields["file"] = label if data else Contents.EMPTY
        return fields
    except OSError as error:  # no refusal, since the file is open
        raise AssertionError(f"{name} is open, but: {error}") from None
    finally:
        os.close(descriptor)
