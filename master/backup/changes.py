"""Files of changes: the rows that have changed since a dump, or since the previous such file.

A dump and its files 1 to N give the state of one moment, as a later dump would. They lie in one
directory, and their names tell which belong together (`master.backup.file_names`).

Format version 1, from level 21 on; integers are big-endian:

    offset  length
         0       8  magic "DFSMCHNG"
         8       2  format version (1)
        10       8  since: it has every row that has changed after this applied index
        18       -  a dump (`master.backup.format`) of these rows alone, as they are at the index in
                    its header. A value is the byte 1 and the row's value, or 0 if the row is gone

Changes are recorded from just before the dump's state is copied. So the first files may be older
than the dump, and are passed over then. All calls block.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import closing

from dfs.errors import Code, Failure, unknown_format
from dfs.runtime.disk import Disk, File
from dfs.runtime.write_ahead_log import Overlay
from master.backup import file_names
from master.backup import format as dump
from master.backup.format import End, Header, Reader

MAGIC, VERSION = b"DFSMCHNG", 1

_PREFIX = struct.Struct(">8sHQ")
_GONE, _THERE = b"\0", b"\1"

Change = tuple[bytes, bytes | None]


# -- writing


class _Marked:
    """Shows changed rows as tables, with the byte that tells a deleted row."""

    def __init__(self, rows: Overlay) -> None:
        self._rows = rows

    def scan(self, table: str, /) -> Iterator[tuple[bytes, bytes]]:
        for key, value in sorted(self._rows.get(table, {}).items()):
            yield key, _GONE if value is None else _THERE + value


def encoded(header: Header, rows: Overlay, *, since: int, frame_bytes: int) -> bytes:
    frames = dump.frames(header, _Marked(rows), frame_bytes)
    return b"".join([_PREFIX.pack(MAGIC, VERSION, since), *frames])


# -- reading


class Restored:
    """The state at a dump, or at a file of changes. It verifies everything, as `Reader` does.

    The attributes are set once `batches` has ended. `header` describes the state that was reached.
    """

    header: Header
    dump_header: Header

    def __init__(self, disk: Disk, path: str) -> None:
        """Raises Failure CONFIG if a file is missing, or OSError."""
        self._disk = disk
        self.dump, *self.changes = _files_up_to(disk, path)
        self.ends = list[End]()  # of the files that count

    def batches(self) -> Iterator[tuple[str, list[Change]]]:
        """Yield (table, some of its rows). Later ones replace earlier ones; None deletes a row."""
        with closing(self._disk.open(self.dump)) as file:
            reader = Reader(dump.sequential(file), self.dump)
            self.header = self.dump_header = reader.header
            for table, pairs in reader.batches():
                yield table, list[Change](pairs)
            self.ends.append(_end_of(reader))
        for path in self.changes:
            yield from self._changes(path)

    def verify(self) -> None:
        for _ in self.batches():
            pass

    def _changes(self, path: str) -> Iterator[tuple[str, list[Change]]]:
        with closing(self._disk.open(path)) as file:
            since, reader = _opened(file, path)
            if _origin(reader.header) != _origin(self.header) or since > self.header.applied:
                text = f"{path} does not continue the files before it: use one of those"
                raise Failure(Code.CORRUPT, text)
            if reader.header.applied <= self.header.applied:
                return
            for table, pairs in reader.batches():
                yield table, [(key, None if value == _GONE else value[1:]) for key, value in pairs]
            self.header = reader.header
            self.ends.append(_end_of(reader))


def header_of(disk: Disk, path: str) -> Header:
    """Read the header of a file of changes. Raises Failure or OSError."""
    with closing(disk.open(path)) as file:
        return _opened(file, path)[1].header


def verify_alone(disk: Disk, path: str) -> None:
    """Verify one file of changes without its dump. Raises Failure or OSError."""
    with closing(disk.open(path)) as file:
        dump.verify(_opened(file, path)[1])


def newest_after(disk: Disk, path: str) -> str:
    """Return the path of the last file of changes that lies beside this dump, or "".

    Raises OSError.
    """
    directory, name = os.path.split(path)
    later = file_names.changes_by_dump(disk.list_directory(directory or ".")).get(name)
    return os.path.join(directory, str(later[-1])) if later else ""


def _files_up_to(disk: Disk, path: str) -> list[str]:
    """Return the paths of the dump and of the files of changes that lead to this file."""
    directory, last = os.path.dirname(path), file_names.parse_changes(os.path.basename(path))
    with closing(disk.open(path)) as file:
        if dump.sequential(file)(len(MAGIC)) != MAGIC and last is None:
            return [path]
    if last is None:
        raise Failure(Code.CONFIG, f"{path} has only changes: give it its original name again")
    if not disk.exists(base := os.path.join(directory, last.dump)):
        raise Failure(Code.CONFIG, f"{path} has only changes: put {last.dump} beside it")
    beside = file_names.changes_by_dump(disk.list_directory(directory or "."))
    earlier = {one.number: one for one in beside.get(last.dump, [])}
    paths = [base]
    for number in range(1, last.number):
        if number not in earlier:
            missing = file_names.Changes(last.dump, number, "*")
            raise Failure(Code.CONFIG, f"{path} needs {missing} beside it; or use an earlier file")
        paths.append(os.path.join(directory, str(earlier[number])))
    return [*paths, path]


def _opened(file: File, path: str) -> tuple[int, Reader]:
    """Return the index since which it has the changes, and a reader of them."""
    read = dump.sequential(file)
    prefix = read(_PREFIX.size)
    if len(prefix) < _PREFIX.size or not prefix.startswith(MAGIC):
        raise Failure(Code.CORRUPT, f"{path} is damaged at its start: use an earlier file")
    _, version, since = _PREFIX.unpack(prefix)
    if version != VERSION:
        raise unknown_format(path, f"it has format {version}, this version knows {VERSION}")
    return since, Reader(read, path)


def _end_of(reader: Reader) -> End:
    assert reader.end is not None
    return reader.end


def _origin(header: Header) -> tuple[str, int, int, int]:
    return header.cluster, header.shard, header.master, header.lineage
