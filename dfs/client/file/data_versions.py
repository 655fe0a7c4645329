"""Tracks a file's data version and unsynced chunks, also after its last handle is closed.

`version` is that of the data that was read, written or cached here. Each change raises the file's
`data_version` by one, and this client counts its own changes (`WriteBack.make_part`). So another
version in the inode's row means that other clients have changed the file. `version` is None once
they may write: one of them may die before the row shows its writes. from the moment when another
client may write to the file: it may die before its data counts.

Data that other clients wrote and closed is on its replicas, but perhaps on none of their disks.
fsync promises all of the file's data. So it covers every chunk until all data of other clients is
known to be durable (`others_synced`).
"""

from dataclasses import dataclass, field

from dfs.client.file.write_errors import WriteErrors
from dfs.messages.metadata import ChunkLocation


@dataclass(slots=True)
class _Mark:
    handle: int
    losses: int  # of the chunk, when the first packet after its last sync was acknowledged
    newest: int  # number of the last acknowledged packet


class Unsynced:
    """The chunks of one file that this client has written, and that need a sync.

    A sync covers the packets that were acknowledged before it began, so packets are numbered. It
    cannot vouch for a chunk whose `losses` (see `ChunkLocation`) have changed since the first of
    them: all replicas have lost power. That is reported once, then the chunk counts as it is now. A
    chunk with another handle is a new one: the old one was truncated away.
    """

    __slots__ = ("_marks", "acknowledged")

    def __init__(self) -> None:
        self._marks: dict[int, _Mark] = {}  # by chunk index
        self.acknowledged = 0  # packets; the number of the newest

    def __bool__(self) -> bool:
        return bool(self._marks)

    def chunks(self) -> list[int]:
        """Return their indexes, rising."""
        return sorted(self._marks)

    def written(self, location: ChunkLocation) -> None:
        """The chunk at this location has acknowledged a packet."""
        self.acknowledged += 1
        mark = self._marks.get(location.index)
        if mark is None or mark.handle != location.handle:
            mark = _Mark(location.handle, location.losses, self.acknowledged)
            self._marks[location.index] = mark
        mark.newest = self.acknowledged

    def synced(self, index: int, covers: int, location: ChunkLocation | None) -> bool:
        """A chunk was synced, with all packets up to `covers`. False: some of them may be lost.

        `location` is the chunk as it was synced, None when there is none any more.
        """
        mark = self._marks.get(index)
        if mark is None:
            return True
        same = location if location and location.handle == mark.handle else None
        is_intact = same is None or same.losses == mark.losses
        if mark.newest <= covers:
            del self._marks[index]
            if not self._marks:
                self._marks = {}  # an emptied dict keeps its memory, and closed files are many
        elif same is not None:
            mark.losses = same.losses
        return is_intact


@dataclass(slots=True)
class History:
    """What is remembered of one inode."""

    version: int | None = None  # None: not known
    others_synced: bool = False
    unsynced: Unsynced = field(default_factory=Unsynced)
    errors: WriteErrors = field(default_factory=WriteErrors)
    closed_at: float | None = None  # when a writer last closed it (monotonic)
    # The version that it has after an outage, unless others have changed it meanwhile.
    lapsed_version: int | None = None
    overtaken: int = 0  # see `FileLease.overtaken`
    listed_bytes: int = -1  # the size under which `Files` has listed it as closed without a sync

    def note_lapse(self) -> None:
        """The file's lease has run out."""
        if self.version is not None:
            self.lapsed_version = self.version
