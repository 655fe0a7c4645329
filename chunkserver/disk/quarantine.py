"""Damaged blocks and unreadable replica files that a disk has set aside for operators.

    DIR/quarantine/HANDLE.N          a replica file that could not be read, as it was
    DIR/quarantine/HANDLE.bBLOCK.N   a damaged block's bytes, before good ones were written over
                                     them; parts that the disk could not read are zeros
    DIR/quarantine/NAME.note         when and why: {"magic": "dfs quarantine note", "format": 1,
                                     "when_ns": nanoseconds since 1970, "why": TEXT}

HANDLE is 16 hex digits. BLOCK and N are decimal. N rises on each disk, so it shows the order. A
file without a note (the process ended in between) is listed, too.

If more than `limit_bytes` are set aside, the oldest blocks are deleted, except the newest one.
Replica files stay until an operator clears the quarantine: one may be the last copy of a chunk. All
functions block. Several threads may call them at the same time.
"""

import itertools
import json
import logging
import re
from collections.abc import Container, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass

from dfs.layout import BLOCK_BYTES
from dfs.messages.scrubbing import QuarantinedFile
from dfs.runtime import Env

log = logging.getLogger(__name__)

NOTE_MAGIC = "dfs quarantine note"
NOTE_FORMAT = 1
NOTE_SUFFIX = ".note"
WHOLE_REPLICA = -1
_NAME = re.compile(r"([0-9a-f]{16})(?:\.b([0-9]+))?\.([0-9]+)")


@dataclass(frozen=True, slots=True)
class QuarantineEntry:
    """One file set aside. For a block that was found at the start, `bytes` is its greatest size."""

    name: str
    handle: int
    block: int  # or WHOLE_REPLICA
    number: int
    bytes: int


class Quarantine:
    """The quarantine of one data directory."""

    def __init__(self, env: Env, path: str, limit_bytes: int) -> None:
        self._env, self.path, self._limit_bytes = env, path, limit_bytes
        self._kept: dict[str, QuarantineEntry] = {}
        self._numbers = itertools.count()
        self._has_unsynced_removals = False

    def load(self) -> None:
        """Create the directory if it is missing, and read what is in it."""
        self._env.disk.make_directory(self.path)
        names = self._env.disk.list_directory(self.path)
        found = [kept for kept in map(self._found, names) if kept is not None]
        self._kept = {kept.name: kept for kept in found}
        self._numbers = itertools.count(max((kept.number for kept in found), default=-1) + 1)

    def _found(self, name: str) -> QuarantineEntry | None:
        match = _NAME.fullmatch(name)
        if match is None:
            return None
        handle, block, number = match.groups()
        if block is not None:
            return QuarantineEntry(name, int(handle, 16), int(block), int(number), BLOCK_BYTES)
        return QuarantineEntry(name, int(handle, 16), WHOLE_REPLICA, int(number), self._size(name))

    def _size(self, name: str) -> int:
        """0 if the file cannot be opened, which may be why it is here. It must stay listed."""
        try:
            with closing(self._env.disk.open(f"{self.path}/{name}")) as file:
                return file.size()
        except OSError:
            return 0

    # -- counts

    @property
    def blocks(self) -> int:
        return sum(kept.block != WHOLE_REPLICA for kept in self._all())

    @property
    def replicas(self) -> int:
        return sum(kept.block == WHOLE_REPLICA for kept in self._all())

    @property
    def total_bytes(self) -> int:
        return sum(kept.bytes for kept in self._all())

    def _all(self) -> Iterable[QuarantineEntry]:
        return list(self._kept.values())

    # -- setting aside

    def add_replica(self, path: str, handle: int, why: str) -> None:
        """Move the file at `path` into the quarantine."""
        number = next(self._numbers)
        name = f"{handle:016x}.{number}"
        self._env.disk.rename(path, f"{self.path}/{name}")
        kept = QuarantineEntry(name, handle, WHOLE_REPLICA, number, self._size(name))
        self._kept[name] = kept
        log.error(
            "%s: replica %x set aside as %s/%s: %s", self._env.name, handle, *self._at(kept), why
        )
        self._note(kept, why)
        self._trim(kept)

    def add_block(self, handle: int, block: int, data: bytes, why: str) -> None:
        """Save a block's damaged bytes. They are durable when this returns."""
        number = next(self._numbers)
        kept = QuarantineEntry(f"{handle:016x}.b{block}.{number}", handle, block, number, len(data))
        self._env.disk.write_file(f"{self.path}/{kept.name}", data)
        self._kept[kept.name] = kept
        text = "%s: damaged block %d of replica %x set aside as %s/%s"
        log.warning(text, self._env.name, block, handle, *self._at(kept))
        self._note(kept, why)
        self._trim(kept)

    def _at(self, kept: QuarantineEntry) -> tuple[str, str]:
        return self.path, kept.name

    def _note(self, kept: QuarantineEntry, why: str) -> None:
        note = {
            "magic": NOTE_MAGIC,
            "format": NOTE_FORMAT,
            "when_ns": self._env.clock.wall_ns(),
            "why": why,
        }
        content = json.dumps(note).encode() + b"\n"
        self._env.disk.write_file(f"{self.path}/{kept.name}{NOTE_SUFFIX}", content)

    def _trim(self, newest: QuarantineEntry) -> None:
        excess = self.total_bytes - self._limit_bytes
        if excess <= 0:
            return
        blocks = [k for k in self._all() if k.block != WHOLE_REPLICA and k is not newest]
        for kept in sorted(blocks, key=lambda k: k.number):
            if excess <= 0:
                return
            self._remove(kept)
            excess -= kept.bytes
            log.warning("%s: quarantine is full: %s/%s is gone", self._env.name, *self._at(kept))
        if excess > 0:
            text = "%s: %s holds %d bytes; `dfs scrub quarantine --clear` empties it"
            log.warning(text, self._env.name, self.path, self.total_bytes)

    # -- listing and clearing

    def page(self, after: str, limit: int) -> list[QuarantinedFile]:
        """At most `limit` files with names above `after`, in the order of names."""
        names = sorted(name for name in self._kept if name > after)[:limit]
        return [self._described(self._kept[name]) for name in names]

    def _described(self, kept: QuarantineEntry) -> QuarantinedFile:
        when_ns, why = self._noted(f"{self.path}/{kept.name}{NOTE_SUFFIX}")
        size = self._size(kept.name)
        return QuarantinedFile(kept.name, kept.handle, kept.block, size, when_ns, why)

    def _noted(self, path: str) -> tuple[int, str]:
        if not self._env.disk.exists(path):
            return 0, ""
        try:
            note = json.loads(self._env.disk.read_file(path))
            if (note["magic"], note["format"]) == (NOTE_MAGIC, NOTE_FORMAT):
                return int(note["when_ns"]), str(note["why"])
        except ValueError, KeyError, TypeError:
            return 0, "(its note cannot be read)"
        return 0, "(its note is of another format)"

    def handles(self) -> list[int]:
        return [kept.handle for kept in self._all()]

    def remove_chunks(self, handles: Container[int]) -> None:
        """Delete the files of these chunks, which no longer exist."""
        gone = [kept for kept in self._all() if kept.handle in handles]
        for kept in gone:
            self._remove(kept)
        self._has_unsynced_removals |= bool(gone)
        if self._has_unsynced_removals:
            self._env.disk.sync_directory(self.path)
            self._has_unsynced_removals = False

    def clear(self) -> tuple[int, int]:
        """Delete everything, as an operator has ordered. Returns the number of files and bytes."""
        kept = self._all()
        for each in kept:
            self._remove(each)
        files, size = len(list(kept)), sum(each.bytes for each in kept)
        text = "%s: %s cleared by an operator: %d files, %d bytes"
        log.warning(text, self._env.name, self.path, files, size)
        return files, size

    def _remove(self, kept: QuarantineEntry) -> None:
        """A file stays listed until it is gone, or an erasure would take it for deleted."""
        for suffix in ("", NOTE_SUFFIX):
            with suppress(FileNotFoundError):  # another thread may have removed it
                self._env.disk.unlink(f"{self.path}/{kept.name}{suffix}")
        self._kept.pop(kept.name, None)
