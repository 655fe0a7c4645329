"""Deferred size: sends a file's end to its last chunk instead of committing it at each fsync.

A log, a database or a mail server appends and calls fsync, again and again. The data has to reach
all replicas, durably. The new size would have to reach a majority of the masters as well, which
takes longer than the rest. But nobody else needs to know the size while this client owns the file:
others ask it first. Only if it dies must somebody else know. So the end travels with the data, and
the replicas store it beside the data.

The rules:

1. A commit marks the file's size as deferred (`master.state.files.deferred_sizes`). Its note is the
   `data_version` that this commit gives the file. Once the commit is durable, ends may be sent
   under this note. The next change of the file's data at the masters makes the note void.
2. An end is sent to one chunk only: that in which the file ended with the note. It is sent with a
   message that is synced at once, and only if all earlier writes are on their replicas.
3. While the size is deferred, the masters lack nothing but the size, the times and the number of
   blocks. A chunk that is new to them, a truncation, and the first write into a borrowed block need
   a commit.
4. A deferred size stays uncommitted here. It is committed a moment later, or before anybody else
   gets the file.
5. If this client dies, the leader asks the chunk (`master.leases.size_recovery`).
6. A deferred size cannot undo a later change of attributes. The masters do not know who wrote, so a
   file with set-id bits never has one. A call that sets such bits or the mtime voids the note.

It pays only for files that are synced often, so a single fsync commits as usual.
"""

import math
import stat
from collections.abc import Sequence

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.packet import Packet
from dfs.client.file.data_versions import History
from dfs.client.masters.session import ClientSession
from dfs.client.shared import Shared
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import CommitWrite

OFTEN_S = 0.25  # between two syncs of a file; with more, its commits cost little


class DeferredSize:
    """What one open file needs to defer its size."""

    def __init__(
        self, shared: Shared, inode: int, locations: ChunkLocations, history: History
    ) -> None:
        self._shared, self._inode = shared, inode
        self._locations, self._history = locations, history
        self._session: ClientSession | None = None
        self._note = 0  # 0: the size is not deferred
        self._mark = 0  # so many changes of the session are committed when the note is
        self._chunk = 0  # the index of the chunk in which the file ends
        self._end = 0  # of the file
        self._synced_at = -math.inf  # monotonic
        # Packets on replicas, neither committed nor covered by a deferred size.
        self._unreported = 0

    # -- the note

    def begin_sync(self) -> bool:
        """Note that the file is synced. Returns whether that happens often."""
        now = self._shared.env.clock.monotonic()
        is_often = now - self._synced_at < OFTEN_S
        self._synced_at = now
        return is_often and not self._shared.sync

    def may_note(self) -> bool:
        """Whether a commit may mark the file's size as deferred."""
        row = self._shared.leases.attributes(self._inode)
        return row is not None and not row.mode & (stat.S_ISUID | stat.S_ISGID)

    def committing(self, *, has_all: bool) -> None:
        """A commit begins, which makes the note void. `has_all`: of what is on replicas."""
        self._note, self._unreported = 0, int(not has_all)

    def known(self, *, has_all: bool) -> None:
        """The masters know what is on replicas, if `has_all`: only times had changed."""
        self._unreported *= not has_all

    def committed(self, end_bytes: int) -> None:
        """A commit has marked the size as deferred. It will be durable with the session's others.

        `end_bytes`: the file's size since then.
        """
        self._session = self._shared.sessions.current
        self._note, self._mark = self._history.version or 0, self._session.commits.added
        self._chunk, self._end = max(0, end_bytes - 1) // CHUNK_BYTES, end_bytes

    def void(self, *, is_closed: bool) -> CommitWrite | None:
        """Return the commit that voids an unused note, if there is one and the file's row is known.

        A closed file forgets the note in any case: it may be removed, and never have a row again.
        """
        row = self._shared.leases.attributes(self._inode)
        if not self.is_noted or (row is None and not is_closed):
            return None
        self.committing(has_all=True)
        if row is None:
            return None
        return CommitWrite(self._inode, 0, ROOT, mtime_ns=row.mtime_ns, written_ns=row.ctime_ns)

    @property
    def is_noted(self) -> bool:
        """Whether the masters have this file's size marked as deferred, or will."""
        return self._note > 0 and self._note == self._history.version

    def is_noted_as(self, note: int) -> bool:
        """Whether that is still the note."""
        return note == self._note == self._history.version

    # -- sending the end

    def may_send_end(self) -> bool:
        """Whether the next message may carry the end, if it is the only one."""
        session = self._session
        if not self.is_noted or session is None or session.is_over or self._unreported:
            return False
        return session.commits.done >= self._mark and not self._locations.needs_commit

    def attach_end(self, message: Sequence[Packet]) -> None:
        """Have a message that will be synced carry the end, if it concerns the right chunk."""
        if message[0].index != self._chunk:
            return
        end = max(self._end, *(packet.stop for packet in message))
        for packet in message:
            packet.note, packet.end_bytes = self._note, end - self._chunk * CHUNK_BYTES

    def sent(self, packet: Packet) -> None:
        """A packet is on its replicas."""
        if packet.note and packet.note == self._note:
            self._end = max(self._end, packet.stop)
        else:
            self._unreported += 1
