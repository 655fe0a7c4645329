"""Makes and fetches Raft snapshots: copies of the whole store, for masters that lag far behind.

The state on disk serves as the snapshot for this master, so shortening the log needs no copy
(`core` calls `journal.trim`). A copy is made only when a follower needs one, or an operator
requests it. pysyncobj does not send it (H14). The leader asks the follower to fetch it. The
follower requests pieces with `FetchSnapshot` over the existing link, and checks the digest of the
whole file. Then it adapts the copy. It removes the sender's term, vote and journal, except the
entry at the applied index and the one before. It adds its own term, vote and nonce. One atomic
rename then replaces the store by the finished file. Any error after the digest was verified ends
the process (H5), because a mixed state must not acknowledge anything. If the fetch fails earlier,
it is repeated when the leader asks again. Copying and fetching need enough free space, so that the
file does not take the space that this master's log needs.

These files are in the data directory: `snapshot.mdb` (offered to others), `snapshot.mdb.new` (being
copied) and `incoming.mdb` (being fetched). Each is as large as the state. It is deleted when nobody
needs it any more, or at the next start. pysyncobj must not know these names, since it would rename
the files (H13). Their format is that of the store.
"""

import errno
import logging
from dataclasses import dataclass
from functools import partial
from math import inf

import trio
import xxhash

from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.messages.cluster import FetchSnapshot, SnapshotPiece
from dfs.net.rpc import Connection, Reply
from dfs.runtime import Env, WriteBatch, write_ahead_log
from dfs.runtime.disk import Disk, File
from master.raft import formats
from master.raft.membership import applied_index
from master.store import JOURNAL, META, Store

log = logging.getLogger(__name__)

LOCK_SUFFIX = "-lock"  # the suffix of LMDB's lock files
# After its last piece, a follower may need the log from the snapshot on for this long. In this time
# it checks the snapshot, installs it, and catches up.
FOLLOWED_S = 30.0
FULL_S = 10.0  # time until the next attempt after there was no space
OFFERED, COPYING, INCOMING = "snapshot.mdb", "snapshot.mdb.new", "incoming.mdb"


@dataclass(frozen=True, slots=True)
class Offer:
    """A finished file. `index` is a lower bound of the index up to which it is applied."""

    index: int
    total_bytes: int
    digest: int


class SnapshotSource:
    """Makes the file and sends its pieces."""

    def __init__(self, env: Env, config: Master, store: Store) -> None:
        self._env, self._store = env, store
        self._directory, self._piece_bytes = config.data_dir, config.raft.snapshot_piece_bytes
        self._reserve_bytes = config.limits.snapshot_reserve_bytes
        self._file: File | None = None
        self.offer: Offer | None = None
        self.copying = False
        self._begun_at_index = 0  # the applied index when the present copy was begun
        self._wanted_at_s = -inf  # when somebody last used the offer
        self._again_at_s = -inf  # no new attempt before that time

    def reaches(self, first_index: int, nursery: trio.Nursery) -> bool:
        """Whether a log from `first_index` on continues the file.

        If not, this starts to make a new one.
        """
        if self.offer is not None and self.offer.index >= first_index:
            return True
        if not self.copying and self._env.clock.monotonic() >= self._again_at_s:
            nursery.start_soon(self._create_for_follower)
        return False

    def continued_from(self) -> int | None:
        """The index from which on followers that fetch a snapshot need the log, or None."""
        if self.copying:
            return self._begun_at_index
        if self.offer is None or self._env.clock.monotonic() > self._wanted_at_s + FOLLOWED_S:
            return None
        return self.offer.index

    async def _create_for_follower(self) -> None:
        if self.copying:
            return
        try:
            await self.create()
        except (OSError, Failure) as error:
            log.error("%s: no snapshot: %s", self._env.name, error)
            self._again_at_s = self._env.clock.monotonic() + FULL_S * (error.errno == errno.ENOSPC)

    async def create(self) -> Offer:
        """Copy the durable state. Raises OSError or Failure; then the old offer may remain."""
        if self.copying:
            raise Failure(Code.UNAVAILABLE, "a snapshot is being made already")
        self._begun_at_index = index = applied_index_on_disk(self._store)
        self.copying = True
        try:
            path = f"{self._directory}/{COPYING}"
            await self._env.run_blocking(partial(remove_store, self._env.disk, path), "snapshot")
            length_bytes = self._store.used_bytes() - self._store.spare_bytes()
            await self._env.run_blocking(partial(self._free_up_space, length_bytes), "snapshot")
            await self._store.copy_to(self._env, path)
            return await self._env.run_blocking(partial(self._finish, index), "snapshot")
        finally:
            self.copying = False

    def _free_up_space(self, length_bytes: int) -> None:
        """Raise Failure if there is too little space even after deleting the old snapshot."""
        try:
            check_free_space(self._env.disk, self._directory, length_bytes, self._reserve_bytes)
        except Failure:
            if self._file is None:
                raise
            self._file.close()
            self._file = self.offer = None
            remove_store(self._env.disk, f"{self._directory}/{OFFERED}")
            check_free_space(self._env.disk, self._directory, length_bytes, self._reserve_bytes)

    def _finish(self, index: int) -> Offer:
        disk, final = self._env.disk, f"{self._directory}/{OFFERED}"
        digest = self._digest_of(f"{self._directory}/{COPYING}")
        if self._file is not None:
            self._file.close()
        disk.rename(f"{self._directory}/{COPYING}", final)
        self._file = disk.open(final)
        self.offer = Offer(index, self._file.size(), digest)
        self._wanted_at_s = self._env.clock.monotonic()
        log.info("%s: snapshot at %d, %d bytes", self._env.name, index, self.offer.total_bytes)
        return self.offer

    def _digest_of(self, path: str) -> int:
        file = self._env.disk.open(path)
        try:
            return digest_of(file, self._piece_bytes)
        finally:
            file.close()

    async def tidy(self) -> None:
        """Delete the offered file when nobody has used it for a while. Runs until cancelled."""
        while True:
            await self._env.clock.sleep(FOLLOWED_S)
            if not self.copying and self.continued_from() is None:
                await self._take_back()

    async def _take_back(self) -> None:
        if self._file is None or self.offer is None:
            return
        self._begun_at_index, self.copying = self.offer.index, True
        self._file.close()
        self._file = self.offer = None
        work = partial(remove_store, self._env.disk, f"{self._directory}/{OFFERED}")
        try:
            await self._env.run_blocking(work, "snapshot")
        except OSError as error:
            log.warning("%s: an old snapshot stays: %s", self._env.name, error)
        finally:
            self.copying = False

    async def withdraw(self) -> None:
        """Delete the offered file and an unfinished one now. Raises OSError."""
        await self._take_back()
        for name in (OFFERED, COPYING):
            if not self.copying and self.offer is None:
                remove_store(self._env.disk, f"{self._directory}/{name}")

    def remove_leftovers(self) -> None:
        """Delete the files of an earlier run. Blocks."""
        for name in (OFFERED, COPYING, INCOMING):
            remove_store(self._env.disk, f"{self._directory}/{name}")

    async def piece(self, request: FetchSnapshot) -> Reply:
        """Return a piece.

        Raises Failure UNAVAILABLE when that snapshot does not exist (any more).
        """
        offer, file = self.offer, self._file
        if offer is None or file is None or request.index not in (0, offer.index):
            raise Failure(Code.UNAVAILABLE, f"no snapshot at index {request.index}")
        self._wanted_at_s = self._env.clock.monotonic()
        data = bytearray(max(0, min(self._piece_bytes, offer.total_bytes - request.offset)))
        work = partial(file.pread_into, memoryview(data), request.offset)
        try:
            await self._env.run_blocking(work, "snapshot")
        except OSError as error:
            text = f"the snapshot at {offer.index} cannot be read: {error}"
            raise Failure(Code.UNAVAILABLE, text) from None
        return Reply(SnapshotPiece(offer.index, offer.total_bytes, offer.digest), [data])


class SnapshotFetch:
    """Fetches a file from another master, and adapts it for this one."""

    def __init__(self, env: Env, config: Master) -> None:
        self._env, self._config = env, config
        self._timeout_s = config.raft.snapshot_timeout_s
        self.path = f"{config.data_dir}/{INCOMING}"

    async def fetch(self, source: Connection) -> None:
        """Fetch the whole file. Raises Failure (CORRUPT: the digest is wrong)."""
        file = await self._env.run_blocking(self._emptied, "snapshot")
        try:
            first = await self._pieces(source, file)
            work = partial(digest_of, file, self._config.raft.snapshot_piece_bytes)
            if await self._env.run_blocking(work, "snapshot") != first.digest:
                raise Failure(Code.CORRUPT, f"the snapshot of {source.peer} has another digest")
            await self._env.run_blocking(file.datasync, "snapshot")
        finally:
            file.close()

    async def discard(self) -> None:
        """Delete a fetched file that is incomplete or not needed."""
        work = partial(remove_store, self._env.disk, self.path)
        try:
            await self._env.run_blocking(work, "snapshot")
        except OSError as error:
            log.warning("%s: a snapshot that is not needed stays: %s", self._env.name, error)

    def _emptied(self) -> File:
        remove_store(self._env.disk, self.path)
        return self._env.disk.open(self.path, write=True, create=True)

    async def _pieces(self, source: Connection, file: File) -> SnapshotPiece:
        first: SnapshotPiece | None = None
        offset = 0
        while first is None or offset < first.total_bytes:
            request = FetchSnapshot(first.index if first else 0, offset)
            received = await source.call(request, timeout_s=self._timeout_s)
            piece: SnapshotPiece = received.message
            if not received.payload or (first is not None and piece != first):
                raise Failure(Code.UNAVAILABLE, f"the snapshot of {source.peer} changed")
            if first is None:
                reserve_bytes = self._config.limits.snapshot_reserve_bytes
                directory = self._config.data_dir
                check_free_space(self._env.disk, directory, piece.total_bytes, reserve_bytes)
            data = bytes(received.payload)
            await self._env.run_blocking(partial(file.pwrite, [data], offset), "snapshot")
            first, offset = piece, offset + len(data)
        return first

    def last_applied(self) -> tuple[int, int]:
        """Return index and term of the last entry applied to the fetched state. Blocks."""
        copy = Store.open(self._env, self.path, self._config.raft)
        try:
            index = applied_index(copy)
            entry = copy.get(JOURNAL, formats.pack_u64(index))
            if entry is None:
                raise Failure(Code.DISK, f"the snapshot lacks its own entry {index}")
            return index, formats.unpack_entry(formats.pack_u64(index), entry)[2]
        finally:
            copy.close()

    def adopt(self, own: dict[bytes, bytes | None]) -> None:
        """Replace the source's values in the table `raft` by this master's `own` values.

        Blocks. Raises OSError or Failure: this master must end then (H5).
        """
        copy = Store.open(self._env, self.path, self._config.raft)
        try:
            copy.write_now(adoption(copy, own))
        finally:
            copy.close()


def own_values(mine: Store) -> dict[bytes, bytes | None]:
    """Return this master's own values of the table `raft`, which it keeps with any state."""
    return {key: mine.get(META, key) for key in (b"term", b"nonce")}


def adoption(copy: Store, own: dict[bytes, bytes | None]) -> WriteBatch:
    """Return the changes that adapt a copied store for this master."""
    applied, batch = applied_index(copy), WriteBatch()
    for key, _ in copy.scan(JOURNAL):
        if not applied - 1 <= formats.unpack_u64(key) <= applied:
            batch.delete(JOURNAL, key)
    for key, value in own.items():
        if value is None:
            batch.delete(META, key)
        else:
            batch.put(META, key, value)
    batch.put(META, b"commit", formats.pack_u64(applied))
    return batch


def applied_index_on_disk(store: Store) -> int:
    stored = store.get_durable(META, b"applied")
    return formats.unpack_u64(stored) if stored else 1


def check_free_space(disk: Disk, directory: str, length_bytes: int, reserve_bytes: int) -> None:
    """Raise Failure if a file of that length would leave less free space than the reserve."""
    free_bytes, needed_bytes = disk.space(directory).free_bytes, length_bytes + reserve_bytes
    if free_bytes < needed_bytes:
        text = f"{directory} has {free_bytes} bytes free, a copy of the state needs {needed_bytes}"
        raise Failure(Code.DISK, f"{text} with its reserve", errno=errno.ENOSPC)


def remove_store(disk: Disk, path: str) -> None:
    """Delete a store's file, its log and its lock file, if they exist. Blocks."""
    for name in (path + write_ahead_log.SUFFIX, path, path + LOCK_SUFFIX):
        if disk.exists(name):
            disk.unlink(name)


def digest_of(file: File, piece_bytes: int) -> int:
    """Return xxh3_64 of the whole file. Blocks."""
    digest, offset, buffer = xxhash.xxh3_64(), 0, memoryview(bytearray(piece_bytes))
    while length := file.pread_into(buffer, offset):
        digest.update(buffer[:length])
        offset += length
    return digest.intdigest()
