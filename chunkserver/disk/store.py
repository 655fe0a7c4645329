"""All replicas of one chunkserver: the index of them, and access to their files.

The index (handle -> `ReplicaEntry`) is read from the disks at the start (`disk_scans`). The number
of open files is limited (`open_replicas`). Every access to a replica needs its chunk's turn
(`chunk_queues`), and runs in the lane of its disk (`run`). `syncs` makes changes durable.

If a change fails, the replica is closed, and recovered when it is opened again. It then serves
nobody until it is resynced with the other replicas of its chunk.

Errors: Failure NO_REPLICA, CORRUPT, DISK; `detail` is this server's address.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import groupby

import trio

from chunkserver.disk import changes
from chunkserver.disk.changes import Part
from chunkserver.disk.damage import Damage, with_damage
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.deferred_size import NO_END, End
from chunkserver.disk.disk_choice import DiskChoice
from chunkserver.disk.disk_scans import DiskScans
from chunkserver.disk.entries import ReplicaEntry, together
from chunkserver.disk.format import Header, block_bits, block_count, new_header
from chunkserver.disk.isolation import Isolation
from chunkserver.disk.read_order import ReadOrder
from chunkserver.disk.replica import Replica
from chunkserver.disk.replica_index import ReplicaIndex
from chunkserver.disk.syncs import Syncs
from chunkserver.disk.unreadable import note_unreadable
from chunkserver.meter import StoreMeter
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, runs_in
from dfs.messages.chunks import Clearing, ReplicaState
from dfs.messages.cluster import DiskReport, DiskState
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.key_errors import key_problem
from dfs.runtime import Env

log = logging.getLogger(__name__)

ZEROS = memoryview(bytes(BLOCK_BYTES))
ZEROS_CHECKSUM = piece_checksums(ZEROS, 0)


class Store(ReplicaIndex):
    """The replicas of one server. `address` is used in errors."""

    def __init__(self, env: Env, config: Chunkserver, address: str) -> None:
        super().__init__(address, Damage(env, config.limits.max_suspicions))
        self._env, self._limits = env, config.limits
        self._accepts_empty = config.accept_empty_disks
        self.meter = StoreMeter()
        self.directories = [DataDir(env, p, config.limits, address) for p in config.data_dirs]
        self._scans = DiskScans(env, config, self.directories)
        self._read_order = ReadOrder()
        self._choice = DiskChoice(self.directories)
        self.syncs = Syncs(env, config.limits, self)
        self.isolation = Isolation()
        self._left: dict[DataDir, list[ReplicaEntry]] = {}  # of hung disks, see `leave`
        self._unreported: dict[int, None] = {}  # replicas that the leader does not know of yet
        self.has_unreported = trio.Event()  # set when there are some; replaced when they are taken
        self.is_reporting = False  # whether a full report pauses between its pages
        # The states of the disks that were reported.
        self._reported_states = {d.path: DiskState.WORKS for d in self.directories}
        self.client_bytes = 0  # read and written for clients since the start
        self.repair_bytes = 0  # read and written for repair since the start

    # -- starting and ending

    async def start(self) -> None:
        """Lock the directories and read their replicas. Raises Failure CONFIG, DISK."""
        await self.load(self.directories, if_empty=self._accepts_empty)
        self.must_be_usable()
        log.info("%s: %d replicas found", self._env.name, len(self.index))

    def must_be_usable(self) -> None:
        """Raise Failure DISK if all disks have failed."""
        if not any(d.writable or d.is_missing for d in self.directories):
            problems = "; ".join(f"{d.path}: {d.problem}" for d in self.directories)
            raise Failure(Code.DISK, f"no data directory is usable: {problems}")

    async def load(self, directories: Sequence[DataDir], *, if_empty: bool) -> None:
        """Claim these directories (`DataDir.claim`), and read their replicas. Raises as `start`."""
        claimed = await self._scans.scan(directories, self.version_of, if_empty=if_empty)
        for directory, headers in claimed.items():
            await self._add_all(headers, directory)
        for directory in claimed:
            for handle in directory.unreadable:
                if not self.has(handle):
                    self.damage.lost(handle, 0)
            directory.taken_up.set()

    async def _add_all(self, headers: list[Header], directory: DataDir) -> None:
        for header in headers:
            if not self.has(header.handle):
                self._add(header, directory)
                continue
            async with self.turns.enter(header.handle):  # the other one may be in use
                self._add(header, directory)

    def _add(self, header: Header, directory: DataDir) -> None:
        new = ReplicaEntry(
            header.handle,
            directory,
            header.version,
            header.generation,
            header.length_bytes,
            header.state,
        )
        if header.handle in directory.old:
            _distrust(new)
        old = self.index.get(header.handle)
        if old is not None:
            name, paths = self._env.name, (old.directory.path, directory.path)
            log.error("%s: replica %x stands in both %s and %s", name, header.handle, *paths)
            if self.choose_better(old, new) is old:
                return
            self._give_up(old)
        directory.replicas += 1
        self.index[header.handle] = new
        if header.intent:
            self.syncs.mark_in_use(header.handle)

    async def stop(self) -> None:
        """Sync the written replicas within the time limit, and close all files."""
        await self.syncs.stop()
        self.open_replicas.close_all()

    # -- queries

    @property
    def env(self) -> Env:
        return self._env

    @property
    def open_count(self) -> int:
        return len(self.open_replicas)

    async def measure(self) -> tuple[DiskReport, ...]:
        """Measure the free space of all disks at the same time."""
        async with trio.open_nursery() as nursery:
            for directory in self.directories:
                if not directory.health.is_stuck:
                    nursery.start_soon(self._measure_one, directory)
        for directory in self.directories:
            if self._reported_states[directory.path] is not directory.state:
                self._reported_states[directory.path] = directory.state
                self._queue_reports(entry.handle for entry in self.on(directory, -1))
        return self.disk_reports()

    async def _measure_one(self, directory: DataDir) -> None:
        if directory.scan_hangs:
            return
        try:
            await directory.lane.run(directory.measure, waits=True)
        except OSError as error:
            directory.failure(error)

    def disk_reports(self) -> tuple[DiskReport, ...]:
        return tuple(with_damage(d.report(), self.damaged_on(d)) for d in self.directories)

    def busy_since(self) -> float | None:
        """Return since when the slowest disk has made no progress, or None.

        Any thread may call this.
        """
        waiting = [d.lane.busy_since for d in self.directories]
        return min((since for since in waiting if since is not None), default=None)

    # -- work on a replica; the caller holds its turn

    async def run[T](
        self, entry: ReplicaEntry, work: Callable[[Replica], T], *, waits: bool = False
    ) -> T:
        """Run the work on the opened replica, in the lane of its disk."""
        replica = entry.replica or await self._opened(entry)
        self.open_replicas.touch(entry.handle)
        try:
            return await entry.directory.run(partial(work, replica), waits=waits)
        except Failure as error:
            raise self._named(error) from None
        finally:
            self._note(entry, replica)

    def run_inline[T](
        self, entry: ReplicaEntry, replica: Replica, work: Callable[[Replica], T]
    ) -> T:
        """The same, in the event loop, for work that never waits for the disk or uses its lane.

        The replica must be open, and nobody may have its turn.
        """
        self.open_replicas.touch(entry.handle)
        try:
            return work(replica)
        except OSError as error:
            self._note(entry, replica)
            raise entry.directory.failure(error) from None
        except Failure as error:
            self._note(entry, replica)
            raise self._named(error) from None

    async def key_digest(self, entry: ReplicaEntry) -> bytes:
        """Return that of the key that encrypts the replica; b"" for none."""
        return (entry.replica or await self._opened(entry)).key_digest

    async def warm(self, entry: ReplicaEntry, offset: int, length_bytes: int) -> bool:
        """Read a range into the page cache. This needs no turn, as the data is not used.

        Returns False when the replica is not open.
        """
        replica = entry.replica
        if replica is None:
            return False
        replica.pins += 1
        try:
            work = partial(replica.blocks.warm, offset, length_bytes)
            async with self._read_order.after_preceding(entry, offset, length_bytes):
                await entry.directory.run(work, waits=True)
        finally:
            self.open_replicas.unpin(entry, replica)
        return True

    async def change(
        self, entry: ReplicaEntry, work: Callable[[Replica], None], *, waits: bool = False
    ) -> None:
        """Run work that writes. Raises Failure DISK EROFS on a read-only disk."""
        entry.directory.must_be_writable()
        await self.run(entry, work, waits=waits)
        self.syncs.mark_in_use(entry.handle)

    async def write(
        self, entry: ReplicaEntry, offset: int, data: memoryview, packed: bytes
    ) -> None:
        """Write data whose checksums were verified."""
        await self.write_parts(entry, (Part(offset, data, packed),))

    async def write_parts(
        self, entry: ReplicaEntry, parts: Sequence[Part], end: End = NO_END
    ) -> None:
        """Write parts whose checksums were verified, in rising order, as one change.

        `end` is the file's end, if the writer sends it.
        """
        replica, (offset, length_bytes) = entry.replica, changes.span(parts)
        if replica is None or replica.must_announce(offset, length_bytes):
            # This is rare and needs a datasync, for which the event loop must not wait.
            entry.directory.must_be_writable()
            await self.run(entry, lambda r: r.announce(offset, length_bytes), waits=True)
        await self.change(entry, partial(changes.write, entry.directory, parts, end))

    def write_at_once(self, entry: ReplicaEntry, parts: Sequence[Part], end: End) -> bool:
        """Like `write_parts`, while nobody has the turn. False if that might have to wait."""
        replica, directory = entry.replica, entry.directory
        if not (replica and directory.lane.is_fast) or replica.must_announce(*changes.span(parts)):
            return False
        directory.must_be_writable()
        self.turns.on_work(entry.handle)
        write = partial(changes.write, directory, parts, end, replica)
        self.run_inline(entry, replica, lambda _: directory.lane.run_inline(write))
        self._note(entry, replica)
        self.syncs.mark_in_use(entry.handle)
        return True

    async def truncate(self, entry: ReplicaEntry, generation: int, length_bytes: int) -> None:
        """Truncate, once for each generation. Durable, including the name of the file."""
        work = partial(changes.truncate, entry.directory, generation, length_bytes)
        await self.change(entry, work, waits=True)

    async def clear(self, entry: ReplicaEntry, first: int, count: int, clearing: Clearing) -> None:
        """Clear blocks; see `Clearing`."""
        if clearing is Clearing.HOLE:
            await self.change(entry, lambda r: r.punch(first, first + count), waits=True)
            return
        wanted = block_bits(first, first + count)
        if clearing is Clearing.ROOM:
            wanted &= ~await self.run(entry, lambda r: r.blocks.written)
        for start, stop in runs_in(wanted):
            work = partial(changes.put_zeros, entry.directory, start, stop)
            await self.change(entry, work, waits=True)

    async def overwrite(
        self, entry: ReplicaEntry, offset: int, data: memoryview, packed: bytes
    ) -> None:
        """Replace whole blocks by those of another replica.

        Damaged blocks are put into quarantine first.
        """
        if entry.damaged:
            blocks = entry.damaged & block_bits(
                offset // BLOCK_BYTES, block_count(offset + len(data))
            )
            work = partial(changes.set_blocks_aside, entry.directory, blocks)
            await self.run(entry, work, waits=True)
        await self.write(entry, offset, data, packed)
        size, block = len(ZEROS_CHECKSUM), offset // BLOCK_BYTES
        checksums = (packed[at : at + size] for at in range(0, len(packed), size))
        for is_zeros, run in groupby(checksums, lambda one: one == ZEROS_CHECKSUM):
            count = len(list(run))
            if is_zeros:  # holes arrive as zeros
                await self.clear(entry, block, count, Clearing.HOLE)
            block += count

    async def verify_blocks(self, entry: ReplicaEntry, blocks: int) -> None:
        """Verify these blocks on the disk. The replica remembers damaged ones."""
        writable = entry.directory.writable
        await self._verify(entry, lambda r: r.verify_blocks(blocks, writable=writable))

    async def verify_header(self, entry: ReplicaEntry) -> None:
        """Verify the header slots on the disk, and write damaged ones again."""
        writable = entry.directory.writable
        await self._verify(entry, lambda r: r.verify_header(writable=writable))

    async def must_exist(self, entry: ReplicaEntry) -> None:
        """Raise Failure CORRUPT if the replica's file has vanished.

        It is then no replica any more.
        """
        if not await entry.directory.run(partial(entry.directory.exists, entry.handle), waits=True):
            raise self._vanished(entry)

    async def _verify(self, entry: ReplicaEntry, work: Callable[[Replica], int]) -> None:
        """Run a check. If it has repaired something, that is synced later."""
        await self.run(entry, work, waits=True)
        if entry.replica is not None and entry.replica.dirty:
            self.syncs.mark_in_use(entry.handle)

    # -- creating and removing replicas

    async def create(
        self,
        handle: int,
        version: int,
        generation: int,
        state: ReplicaState = ReplicaState.SETTLED,
        key_digest: bytes = b"",
        *,
        is_fence: bool = False,
    ) -> ReplicaEntry:
        """Create a replica without data. The fence of a fresh chunk may use the reserve."""
        directory, about = self.place(handle), (handle, version, generation, state, key_digest)
        work = partial(directory.create, new_header(*about), is_fence=is_fence)
        return self.add_created(directory, await directory.run(work, waits=True))

    def add_created(self, directory: DataDir, replica: Replica) -> ReplicaEntry:
        """List a replica that was just created."""
        handle, version, generation = replica.handle, replica.version, replica.generation
        entry = ReplicaEntry(handle, directory, version, generation, 0, replica.state)
        entry.recovered = True
        self.index[handle] = entry
        directory.replicas += 1
        self._keep_open(entry, replica)
        self.syncs.mark_in_use(handle)
        self._queue_reports([handle])
        return entry

    def _queue_reports(self, handles: Iterable[int]) -> None:
        self._unreported.update(dict.fromkeys(handles))
        if self._unreported:
            self.has_unreported.set()

    def note_behind(self, handle: int) -> None:
        """A client knows a newer version. A new leader must not learn that only hours later."""
        if self.is_reporting:
            self._queue_reports((handle,))

    def take_unreported(self) -> list[int]:
        """Return the replicas that were created, or whose disk has failed, since the last call."""
        taken, self._unreported, self.has_unreported = list(self._unreported), {}, trio.Event()
        return taken

    def place(self, handle: int, *others: int) -> DataDir:
        """Choose a working disk, if possible none that is drained or slow."""
        best = self._choice.choose(handle)
        best.must_be_writable()
        best.must_not_be_stuck()
        for placed in (handle, *others):
            self.placed.put(placed, best)
        return best

    def moved(self, entry: ReplicaEntry, directory: DataDir, replica: Replica) -> None:
        """Note that the replica is on another disk now. The caller holds its turn."""
        self.open_replicas.close(entry)
        entry.directory.replicas -= 1
        directory.replicas += 1
        entry.directory, entry.recovered = directory, True
        self._keep_open(entry, replica)

    async def delete(self, handle: int) -> None:
        """Delete the replica, if there is one.

        A replica on a failed disk is only removed from the index. If that disk ever works again,
        the leader does not know the replica.
        """
        entry = self.index.get(handle)
        if entry is None:
            return
        if entry.directory.health.is_hung:
            entry.directory.health.unwanted[handle] = None
        if entry.directory.state is not DiskState.WORKS:
            self._give_up(entry)
            return
        self.open_replicas.close(entry)
        try:
            remove = partial(entry.directory.remove, handle)
            await entry.directory.lane.run(remove, waits=True)
        except FileNotFoundError:
            log.warning("%s: replica %x had vanished", self._env.name, handle)
        except OSError as error:
            raise entry.directory.failure(error) from None
        self._unlist(entry)
        self.damage.gone(handle)
        await self._delete_spares(entry)

    async def delete_together(self, handles: Iterable[int]) -> None:
        """Delete up to `TOGETHER` replicas. Those that need more care are left to `delete`."""
        found = [self.index[h] for h in handles if h in self.index and h not in self.spares]
        entries = [entry for entry in found if entry.directory.state is DiskState.WORKS]
        for entry in entries:
            self.open_replicas.close(entry)
        await together(entries, ReplicaEntry.remove, lambda entry, _: self._give_up(entry))

    async def delete_spares(self) -> None:
        """Delete older replicas on disks that were away, if there are SETTLED ones on others."""
        for handle, disks in list(self.spares.items()):
            if self.turns.busy(handle) or any(disk.health.is_stuck for disk in disks):
                continue
            async with self.turns.enter(handle):
                entry = self.index.get(handle)
                if entry is None or self.damage.blocks(handle) or not entry.directory.vouched:
                    continue
                if entry.state is ReplicaState.SETTLED:
                    await self._delete_spares(entry)

    async def _delete_spares(self, entry: ReplicaEntry) -> None:
        self._rivals.pop(entry.handle, None)
        for directory in self.spares.pop(entry.handle, ()):
            if directory is entry.directory:
                continue  # the replica was created again on that disk
            if directory.health.is_hung:
                directory.health.unwanted[entry.handle] = None
                continue
            try:
                await directory.run(partial(directory.remove, entry.handle), waits=True)
            except Failure as error:
                text = "%s: an older replica of %x stays: %s"
                log.warning(text, self._env.name, entry.handle, error.message)
                if directory.writable:  # its next epoch must still list the file as old
                    self.spares.setdefault(entry.handle, []).append(directory)

    def _unlist(self, entry: ReplicaEntry) -> None:
        entry.directory.replicas -= 1
        del self.index[entry.handle]
        self.syncs.forget(entry.handle)

    async def lose(self, entry: ReplicaEntry, why: str) -> None:
        """Put a bad replica's file into quarantine, and let the leader replace the replica."""
        self.open_replicas.close(entry)
        work = partial(entry.directory.set_aside, entry.handle, why)
        await entry.directory.run(work, waits=True)
        self._unlist(entry)
        self.damage.lost(entry.handle, entry.version)

    def leave(self, entry: ReplicaEntry) -> bool:
        """Unlist a replica on a failed disk, so that another disk can get a new one.

        Returns False if its disk works, or if no disk does.
        """
        working = [disk for disk in self.directories if disk.state is DiskState.WORKS]
        if entry.directory in working or not working:
            return False
        if entry.directory.health.is_hung:
            self.spares.setdefault(entry.handle, []).append(entry.directory)
            self._left.setdefault(entry.directory, []).append(entry)
        entry.directory.is_behind = True  # the new replica may have the same version
        self._give_up(entry)
        return True

    async def take_back(self, directory: DataDir) -> None:
        """List those replicas of a hung disk again whose replacements have not joined their chunks.

        They may be the last ones by now. Under the same version, nothing was written without them.
        """
        for entry in self._left.pop(directory, ()):
            handle = entry.handle
            async with self.turns.enter(handle):
                copy = self.index.get(handle)
                if copy and (copy.state, copy.version) == (ReplicaState.JOINING, entry.version):
                    self._list_again(entry, in_place_of=copy)

    async def distrust(self, directory: DataDir) -> None:
        """The disk is an old copy: its replicas become LOST, whatever their headers say."""
        self._rivals = {h: e for h, e in self._rivals.items() if e.directory is not directory}
        for entry in self.on(directory, 0):
            async with self.turns.enter(entry.handle):
                if rival := self.take_rival(entry):
                    self._list_again(rival, in_place_of=entry)
                elif entry.replica is None:
                    _distrust(entry)
                elif entry.state is not ReplicaState.JOINING:
                    await self.run(entry, lambda r: r.distrust(), waits=True)
        directory.old = frozenset(e.handle for e in self.on(directory, 0) if e.is_lost)

    def _list_again(self, entry: ReplicaEntry, *, in_place_of: ReplicaEntry) -> None:
        spares = self.spares.get(entry.handle, [])
        if entry.directory in spares:
            spares[spares.index(entry.directory)] = in_place_of.directory
            self._give_up(in_place_of)
            self.index[entry.handle] = entry
            entry.directory.replicas += 1
            self.syncs.mark_in_use(entry.handle)

    def _give_up(self, entry: ReplicaEntry) -> None:
        self.open_replicas.close(entry)
        self._unlist(entry)
        self.damage.gone(entry.handle)

    def _vanished(self, entry: ReplicaEntry) -> Failure:
        """Unlist a replica whose file has vanished. Returns the error that says so."""
        text = "%s: the file of replica %x has vanished from %s"
        log.error(text, self._env.name, entry.handle, entry.directory.path)
        self.open_replicas.close(entry)
        self._unlist(entry)
        self.damage.lost(entry.handle, entry.version)
        text = f"{self.address}: the file of replica {entry.handle:x} has vanished"
        return Failure(Code.CORRUPT, text, detail=self.address)

    # -- opening files

    async def open_together(
        self, handles: Iterable[int], then: Callable[[Replica], None] = lambda _: None
    ) -> None:
        """Open up to `TOGETHER` replicas that are about to be used. Errors wait for that use.

        `then` runs right after each opening, while the disk's arm is there. It must not raise.
        """

        def open_one(entry: ReplicaEntry) -> Replica:
            replica = entry.open()
            then(replica)
            return replica

        with self.turns.enter_idle(handles) as idle:
            entries = [self.index[handle] for handle in idle if handle in self.index]
            closed = [one for one in entries if one.replica is None and one.directory.writable]
            await together(closed, open_one, self._has_opened)

    async def _opened(self, entry: ReplicaEntry) -> Replica:
        try:
            replica = await entry.directory.lane.run(entry.open, waits=True)
        except FileNotFoundError:
            raise self._vanished(entry) from None
        except OSError as error:
            raise entry.directory.failure(error) from None
        except Failure as error:
            if error.code is Code.CORRUPT:
                await self.lose(entry, error.message)
            elif not key_problem(error):
                note_unreadable(self.damage, entry)
            raise self._named(error) from None
        self._has_opened(entry, replica)
        if entry.contradicts_index:  # the caller has checked its request against the index
            text = f"{self.address}: the file of replica {entry.handle:x} was changed from outside"
            raise Failure(Code.STALE_VERSION, text, detail=self.address)
        return replica

    def _has_opened(self, entry: ReplicaEntry, replica: Replica) -> None:
        entry.recovered = True
        if entry.distrusted:
            replica.distrust()
            entry.distrusted = False
        replica.blocks.remember_damage(entry.damaged)
        replica.blocks.doubtful |= entry.doubtful
        if replica.state > entry.state or entry.contradicts_index:
            self._queue_reports([entry.handle])  # no client may ever ask for it, as for a piece
        self._keep_open(entry, replica)
        if replica.intent:
            self.syncs.mark_in_use(entry.handle)

    def _keep_open(self, entry: ReplicaEntry, replica: Replica) -> None:
        entry.replica = replica
        replica.attach_index(entry.directory.index)
        self._note(entry, replica)
        self.open_replicas.add(entry, limit=self._limits.max_open_replicas)

    def _note(self, entry: ReplicaEntry, replica: Replica) -> None:
        entry.version, entry.generation = replica.version, replica.generation
        entry.length_bytes, entry.state = replica.length_bytes, replica.state
        entry.doubtful = replica.blocks.doubtful
        if replica.blocks.damaged != self.damage.blocks(entry.handle) or replica.blocks.read_errors:
            self._note_damage(entry, replica)
        if replica.broken:
            entry.recovered = False
            entry.state = max(entry.state, ReplicaState.UNSETTLED)
            self.may_differ(entry, self.address)
            self.open_replicas.close(entry)

    def may_differ(self, entry: ReplicaEntry, address: str) -> None:
        """A change was applied on only one of two servers: here, or at `address`.

        The client reports this if it is alive; otherwise the leader has to learn it from this
        server.
        """
        after_s = self._limits.suspect_after_s
        self.damage.differs(entry.handle, entry.version, address, after_s)

    async def fence_until_resync(self, handle: int, version: int) -> None:
        """Fence a replica of that version until it is resynced, and notify the leader."""
        async with self.turns.enter(handle):
            entry = self.find(handle)
            if (entry.version, entry.state) == (version, ReplicaState.SETTLED):
                state = ReplicaState.UNSETTLED
                await self.change(entry, lambda r: r.fence(version, state), waits=True)
                self._queue_reports([handle])

    def _note_damage(self, entry: ReplicaEntry, replica: Replica) -> None:
        self.turns.on_work(entry.handle)
        entry.damaged = replica.blocks.damaged
        self.damage.saw(entry.handle, entry.version, entry.damaged)
        errors, replica.blocks.read_errors = replica.blocks.read_errors, 0
        if errors:
            entry.directory.count_read_errors(errors)

    def _named(self, error: Failure) -> Failure:
        self.meter.damaged_reads += error.code is Code.CORRUPT
        detail = error.detail or self.address
        return Failure(error.code, error.message, errno=error.errno, detail=detail)


def _distrust(entry: ReplicaEntry) -> None:
    if entry.state is not ReplicaState.JOINING:
        entry.state, entry.distrusted = ReplicaState.LOST, True
