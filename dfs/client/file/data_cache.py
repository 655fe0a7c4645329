"""Caches one open inode's data, and invalidates it when other clients change the file.

The file is what its row says, plus what was written here and is not part of the row yet. The row is
cached here or asked for, and has this client's own changes in it. Chunk locations, cached data and
a small file's bytes are dropped as soon as the row shows that other clients have changed the data
(`History.version`).
"""

import errno
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Concatenate, Self

import msgspec

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.file.data_versions import History
from dfs.client.file.inline_data import SmallFile
from dfs.client.file.reader import FileReader
from dfs.client.file.write_back import WriteBack
from dfs.client.file.write_errors import WriteErrors
from dfs.client.shared import Shared
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.common import Attributes
from dfs.messages.rows import Wanted
from dfs.net.rpc.calls import copy_of
from dfs.rules.namespace import queries
from dfs.rules.namespace.permissions import bits_lost_by_change
from dfs.rules.namespace.snapshot_inodes import is_history
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime.lock import Lock


class KnownFile:
    """What this client knows of one inode's data."""

    def __init__(
        self, shared: Shared, attributes: Attributes, history: History, *, created: bool = False
    ) -> None:
        self.shared = shared
        self.inode = attributes.inode
        self.quota = attributes.quota  # against which the file counts, as far as is known
        self.is_nameless = not attributes.nlink  # likewise
        self.invalidations = 0  # raised when data that was read may not be the file's any more
        self._clones = attributes.clones
        self.storage_class = attributes.storage_class
        self.history = history
        self.lost: Failure | None = None
        self.successor: Self | None = None  # has its handles, since a mount's session has ended
        self.place = shared.leases.held.place_of(self.inode)  # only a hint
        self.appending = Lock()  # held from an append's look at the file's end to its write
        self.writing_small = Lock()  # held while it is decided whether the file stays a row
        self._blocks_touched = 0  # of a file with holes, at most, since all was committed
        self.locations = ChunkLocations(
            shared, self.inode, attributes.size_bytes, self.storage_class
        )
        # After a commit the file is in chunks, whatever the masters were asked before it.
        self.writes = WriteBack(
            shared,
            self.inode,
            self.locations,
            history,
            on_committed=lambda: self.small.outgrow(self.errors.count),
            on_lost=self._has_lost,
            on_sent=lambda packet: self.reader.sent(packet),
        )
        self.reader = FileReader(shared, self.inode, self.locations, self.writes.overlay)
        self.small = SmallFile(shared, self.inode, self.writes.make_part, is_new=created)
        self.small.is_secret = key_of(self.storage_class) > 0
        # The number of write errors when the chunks were last known to hold nothing beyond the
        # file's end but what was written here; -1 for never.
        self._tail_clean_at = self.errors.count if created else -1

    @property
    def limits(self) -> ClientLimits:
        return self.shared.limits

    @property
    def errors(self) -> WriteErrors:
        return self.history.errors

    def must_not_be_lost(self) -> None:
        """Raise ESTALE when the session under which the file was opened is gone."""
        if self.lost is not None:
            raise copy_of(self.lost)

    def _raise_if_gone(self, failure: Failure) -> None:
        """Raise ESTALE for ENOENT: the masters keep an open inode as long as its session lives."""
        if failure.errno != errno.ENOENT:
            return
        self.must_not_be_lost()
        if is_history(self.inode):
            raise self._snapshot_is_gone() from failure
        text = f"inode {self.inode} is gone, and with it the session that had it open"
        raise Failure(Code.NO_SESSION, text, errno=errno.ESTALE) from failure

    async def lasting[**P, T](
        self, call: Callable[Concatenate[Self, P], Awaitable[T]], *args: P.args, **named: P.kwargs
    ) -> T:
        """Call a method. If the session ends and the call fails, repeat it in the next (J10)."""
        file = self
        while True:
            try:
                file.must_not_be_lost()
                return await call(file, *args, **named)
            except Failure as failure:
                if file.successor is None:
                    file._raise_if_gone(failure)
                    raise
            file = file.successor
            await self.shared.until_recovered()

    @property
    def is_ours(self) -> bool:
        """Whether this client owns the file, and so may answer for it."""
        return self.shared.leases.is_ours(self.inode)

    @property
    def closes_at_once(self) -> bool:
        """Whether written data may stay in this client when a program closes the file.

        Nobody else can look at the file then without asking this client.
        """
        return self.is_ours and not self.shared.sync

    @property
    def is_clean(self) -> bool:
        """Whether nothing is left to be written."""
        return self.writes.is_clean

    @property
    def needs_flush(self) -> bool:
        """Whether others would miss a write if this client fell silent now."""
        return not (self.writes.is_clean or self.writes.is_recoverable)

    async def look(self) -> Attributes:
        """Return the inode's row as it is now. Invalidates data that other clients have changed."""
        leases = self.shared.leases
        row = leases.attributes(self.inode)
        if row is None:
            # An inode without a name is leased only to its owner.
            row = await self._ask(Wanted(self.inode, own=leases.is_ours(self.inode)))
        self.learn(row)
        return row

    def look_at_once(self) -> Attributes | None:
        """Like `look`, but None if that would have to wait or to invalidate anything."""
        row = self.shared.leases.attributes(self.inode)
        if row is None or (row.data_version, row.clones) != (self.history.version, self._clones):
            return None
        return row if row.storage_class == self.storage_class else None

    async def _ask(self, wanted: Wanted) -> Attributes:
        """Ask the masters for the row."""
        shared, question = self.shared, partial(queries.attributes, inode=self.inode)
        try:
            row = await shared.rows.ask(question, wanted)
        except Failure as failure:
            self._raise_if_gone(failure)
            raise
        if shared.recovery and not shared.leases.valid() and shared.locking.holds_any():
            # They also answer a session that is over, so this may be the next holder's work.
            await shared.leases.until_valid()
            self.must_not_be_lost()
            return shared.leases.attributes(self.inode) or row
        return row

    @property
    def clones(self) -> int:
        """The `clones` of the row that was seen last."""
        return self._clones

    async def must_be_in(self, snapshot: int) -> None:
        """Raise ESTALE unless the file is still one of that snapshot."""
        if (await self.look()).clones != snapshot:
            raise self._snapshot_is_gone()

    def _snapshot_is_gone(self) -> Failure:
        text = f"inode {self.inode}: its snapshot has been removed"
        return Failure(Code.ERRNO, text, errno=errno.ESTALE)

    @property
    def known_size_bytes(self) -> int:
        """The size that the file had when this client last looked at it or changed it."""
        return max(self.locations.committed_bytes, self.writes.end)

    async def size(self) -> int:
        """Return the file's size as a reader here sees it."""
        return max((await self.look()).size_bytes, self.writes.end)

    def learn(self, row: Attributes) -> bool:
        """Take note of the inode's row; whether the data is still what was known here."""
        self.quota, self.is_nameless = row.quota, not row.nlink
        if self._clones != row.clones:
            self._clones = row.clones
            self.locations.invalidate()  # the chunks are shared now
            self.small.invalidate()  # or they have replaced its row
        if self.storage_class != row.storage_class:
            self.storage_class = row.storage_class
            self.small.is_secret = key_of(row.storage_class) > 0
            if self.shared.disk_cache:
                self.locations.invalidate()  # they say whether the class has a key
        history = self.history
        if history.version == row.data_version:
            return True
        if not self.shared.leases.valid():
            history.note_lapse()
        history.overtaken += history.lapsed_version not in (None, row.data_version)
        history.lapsed_version = None
        self.history.others_synced = not row.size_bytes
        self.locations.committed_bytes = row.size_bytes
        self.invalidate_all()
        self.history.version = None if self._may_be_replaced(row) else row.data_version
        return False

    def _may_be_replaced(self, row: Attributes) -> bool:
        """A mirror's next round may bring other bytes of the same version. Only a recall tells."""
        is_at_mirror = self.shared.sessions.serves_until_ns > 0 and not is_history(self.inode)
        return is_at_mirror and row.nlink > 0 and not self.shared.leases.knows(self.inode)

    def invalidate_chunks(self) -> None:
        """The file's data is the same, but its chunks may be shared now."""
        self.locations.invalidate()

    def invalidate(self) -> None:
        self.small.invalidate()
        self.locations.invalidate()
        self._has_lost()

    def _has_lost(self) -> None:
        """Drop cached data, which may not be the file's any more."""
        self.reader.invalidate()
        self.invalidations += 1

    def invalidate_all(self) -> None:
        """Invalidate all of the file's data: other clients may have changed it."""
        self.history.version, self._tail_clean_at = None, -1
        self.invalidate()

    def shown(self, row: Attributes) -> Attributes:
        """Return the inode as programs here see it: its row, and writes that are not in it yet."""
        self.learn(row)
        end = self.writes.end
        if not end:
            return row
        writer = self.writes.caller
        lost = bits_lost_by_change(row, writer) if writer.uid else 0
        return msgspec.structs.replace(
            row,
            allocated_bytes=row.allocated_bytes + self.writes.new_bytes(row.size_bytes),
            mode=row.mode & ~lost,
            size_bytes=max(row.size_bytes, end),
            mtime_ns=self.writes.mtime_ns,
            ctime_ns=max(row.ctime_ns, self.writes.written_ns),
        )

    async def load_small(self) -> bytes | None:
        """Return the file's bytes if the masters keep them and none are being moved to chunks."""
        if not self.writes.is_clean:
            return None
        self.small.doubt(self.errors.count)
        small = await self.small.load()
        if small is None and self.writes.is_clean:  # if a move failed, another client has moved it
            self.writes.move(has_bytes=False)
        return small

    def ends_at(self, offset: int) -> bool:
        """Whether an append would go there now, as far as that is known without waiting."""
        row = None if self.appending.locked() else self.look_at_once()
        return row is not None and offset == max(row.size_bytes, self.writes.end)

    def clean_version(self) -> int | None:
        """The `data_version`, if no chunk has bytes beyond the file's end; else None."""
        is_clean = self.tail_is_clean and self.is_clean and self.lost is None
        return self.history.version if is_clean else None

    @property
    def tail_is_clean(self) -> bool:
        return self._tail_clean_at == self.errors.count
