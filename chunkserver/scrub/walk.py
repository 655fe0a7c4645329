"""The scrub: reads all replicas of all disks regularly, and has damage repaired.

One `Walk` per disk goes through the replicas in the order of handles, at the speed that `throttle`
allows. A replica is first read without its turn (`precheck`), so that no client waits
for it. Suspect blocks are then verified under the turn, a few at a time, and only that counts. So a
block that is being written is not taken for damaged. Damage is reported to the leader
(`disk.damage`), which has the chunk resynced from good replicas.

The position of the walk, a pause by an operator and the known damage are stored on the disk
(`state`), regularly and when the server stops. A restarted server continues from there, and first
verifies the blocks that were damaged. Replicas made behind the position are left to the next pass.
That begins `scrub_interval_s` after the beginning of the present one.

Invariant: the walk passes a replica only when it is verified, or is known to be damaged or gone.
After an error that proves neither, such as a lack of descriptors, it waits and tries again.

Readers report data that does not match (`CheckBlocks`). These blocks are verified at once.
"""

import errno
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from chunkserver.disk import format as layout
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.format import DATA_OFFSET
from chunkserver.disk.store import Store
from chunkserver.disk.unreadable import note_unreadable
from chunkserver.scrub import state as scrub_state
from chunkserver.scrub.precheck import Precheck
from chunkserver.scrub.state import ScrubState
from chunkserver.scrub.throttle import Throttle, allowed_rate
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.scrubbing import DiskScrub, ScrubAction, ScrubPass
from dfs.rules.chunk.key_errors import key_problem
from dfs.runtime import Env, File
from dfs.tasks import backoff

log = logging.getLogger(__name__)


_BLOCKS_PER_TURN = 16  # blocks that are verified before others get the turn
# After so many seconds the wall clock is read again, since it may have been set.
_LONGEST_WAIT_S = 3600.0
_RETRY_S, _RETRY_MAX_S = 1.0, 600.0  # for a replica that could not be verified


class Walk:
    """The scrub of one disk."""

    def __init__(
        self, env: Env, store: Store, directory: DataDir, limits: ChunkserverLimits
    ) -> None:
        self._env, self._store, self._directory, self._limits = env, store, directory, limits
        now = env.clock.monotonic()
        self.state = ScrubState()
        self._recheck: dict[int, int] = {}  # damage that the last run of this server has found
        self._is_loaded = False
        self._last_order: ScrubAction | None = None
        self._walking = False
        self._wanted = False  # an operator wants a pass now
        self._changed = trio.Event()  # set when there is an order
        self._first_at = now + limits.scrub_first_s
        self._saved_at = now
        self._saving = trio.Lock()
        self._ahead_bytes = 0  # bytes left in the present pass
        self._throttle = Throttle(limits, now, directory.lane.busy_s)

    async def run(self) -> None:
        """Make passes regularly, until cancelled. Call `load` before."""
        if not self._is_loaded:
            await self._directory.taken_up.wait()
            await self.load()
            if self._last_order is not None:  # it is newer than the stored state
                await self.order(self._last_order)
        await self._verify_known()
        while self._limits.scrub_bytes_per_s:
            await self._until_due()
            self._walking = True
            await self._walk()
            self._walking = False

    # -- orders, status

    async def order(self, action: ScrubAction) -> None:
        """Carry out an operator's order. It is durable then, unless the disk is stuck."""
        self._last_order = action
        self.state.paused = action is ScrubAction.PAUSE
        self._wanted |= action is ScrubAction.START and not self._walking
        self._changed.set()
        if not self._directory.health.is_stuck:
            await self.save()

    def status(self) -> DiskScrub:
        """The status for operators."""
        rate = self._throttle.bytes_per_s or allowed_rate(self._limits, 0.0)
        quarantine = self._directory.quarantine
        damaged = sum(blocks.bit_count() for blocks in self._damaged().values())
        return DiskScrub(
            self._directory.path,
            self._word(),
            self.state.current or ScrubPass(),
            self.state.last or ScrubPass(),
            position=self.state.position,
            fraction=self._fraction(),
            eta_s=self._ahead_bytes / rate if self._walking and rate else -1.0,
            bytes_per_s=self._throttle.bytes_per_s if self._walking else 0.0,
            next_in_s=0.0 if self._walking else self._next_in_s(),
            damaged_blocks=damaged,
            read_errors=self._directory.read_errors,
            quarantined_blocks=quarantine.blocks,
            quarantined_replicas=quarantine.replicas,
            quarantined_bytes=quarantine.total_bytes,
        )

    def _fraction(self) -> float:
        if self.state.current is None:
            return 0.0
        total = self.state.current.bytes + self._ahead_bytes
        return self.state.current.bytes / total if total else 1.0

    def _show(self) -> None:
        """Update the figures that the master gets with those of the disk."""
        self._directory.scrub_fraction = self._fraction()
        self._directory.scrubbed_ns = self.state.last.ended_ns if self.state.last else 0

    def _word(self) -> str:
        if not self._limits.scrub_bytes_per_s:
            return "off"
        if not self._directory.writable or self._directory.health.is_hung:
            return "failed"
        if self.state.paused:
            return "paused"
        return "running" if self._walking else "waiting"

    # -- when

    async def _until_due(self) -> None:
        while self._held() or self._due_in_s() > 0:
            self._changed = trio.Event()
            wait_s = _LONGEST_WAIT_S if self._held() else min(self._due_in_s(), _LONGEST_WAIT_S)
            await self._env.clock.wait(self._changed, wait_s)

    def _held(self) -> bool:
        return self.state.paused or not self._directory.writable

    def _due_in_s(self) -> float:
        if self._wanted:
            return 0.0
        first_s = max(0.0, self._first_at - self._env.clock.monotonic())
        return first_s if self.state.current else max(first_s, self._next_in_s())

    def _next_in_s(self) -> float:
        """Seconds until the next pass is due, counted from the beginning of the last one."""
        if self.state.last is None:
            return 0.0
        since_s = (self._env.clock.wall_ns() - self.state.last.began_ns) / 1e9
        if since_s < -self._limits.scrub_interval_s:  # it began while the clock was far ahead
            return 0.0
        return max(0.0, self._limits.scrub_interval_s - max(0.0, since_s))

    async def _go_on(self) -> bool:
        """Wait while the scrub is paused. Returns whether the disk works."""
        while self.state.paused:
            self._changed = trio.Event()
            await self._changed.wait()
        return self._directory.writable

    # -- one pass

    async def _walk(self) -> None:
        name, path = self._env.name, self._directory.path
        self._wanted = False
        if self.state.current is None:
            self.state.begin(self._env.clock.wall_ns())
        ahead = self._ahead()
        log.info("%s: scrub of %s: %d replicas to verify", name, path, len(ahead))
        for handle, size in ahead:
            found = await self._verify_with_retries(handle)
            if found is None:
                return
            self._ahead_bytes -= size
            self.state.verified(handle, size, found)
            self._show()
            if self._env.clock.monotonic() - self._saved_at >= self._limits.scrub_save_s:
                await self.save()
        done = self.state.end(self._env.clock.wall_ns())
        self._show()
        await self.save()
        text = "%s: scrub of %s is complete: %d replicas, %d bytes, %d found damaged"
        log.info(text, name, path, done.replicas, done.bytes, done.found)

    def _ahead(self) -> list[tuple[int, int]]:
        """The replicas that are left in the present pass, with their sizes."""
        replicas = self._store.on(self._directory, self.state.position)
        ahead = [(entry.handle, entry.length_bytes + DATA_OFFSET) for entry in replicas]
        self._ahead_bytes = sum(size for _, size in ahead)
        return ahead

    async def _verify_with_retries(self, handle: int) -> int | None:
        """As `_verify_replica`. Returns None if the disk has failed first."""
        failures = 0
        while await self._go_on():
            try:
                return await self._verify_replica(handle)
            except Failure as failure:
                if key_problem(failure):
                    return 0  # which `dfs status` reports; the other replicas must not wait for it
                _log_unverified(handle, failure)
            failures += 1
            delay_s = backoff.delay_s(failures, first_s=_RETRY_S, most_s=_RETRY_MAX_S)
            await self._env.clock.sleep(delay_s)
        return None

    async def _verify_replica(self, handle: int) -> int:
        """Verify a replica. Returns the number of newly found damaged blocks, or raises Failure."""
        if not self._store.has(handle) or self._store.find(handle).directory is not self._directory:
            return 0  # it is gone, or has moved
        suspects, bad_header = await self._precheck(handle)
        known = self._store.damage.blocks(handle)
        found = 0
        if suspects or known or bad_header:
            found = await _verify(self._store, handle, suspects | known, header=bad_header)
        version = self._store.version_of(handle)
        if known & self._store.damage.blocks(handle) and version is not None:
            self._store.damage.again(handle, version)
        return found

    async def _precheck(self, handle: int) -> tuple[int, bool]:
        """The suspect blocks, and whether the header or the whole file is suspect."""
        step = max(1, self._limits.scrub_read_bytes // BLOCK_BYTES) * BLOCK_BYTES
        begin = partial(_begin_precheck, self._directory, handle, step)
        first_bytes = min(step, self._store.find(handle).length_bytes)
        try:
            file, precheck = await self._read(begin, DATA_OFFSET + first_bytes)
        except OSError:
            return self._all_blocks(handle), True  # `verify` finds the reason
        try:
            for offset in range(step, precheck.length_bytes, step):
                size = min(step, precheck.length_bytes - offset)
                await self._go_on()
                await self._read(partial(precheck.look, offset, size), size)
        except OSError as error:
            log.error("%s: scrub of %s: %s", self._env.name, self._directory.path, error)
            blocks = -(-precheck.length_bytes // BLOCK_BYTES)
            unread = (1 << blocks) - (1 << offset // BLOCK_BYTES)
            return precheck.suspects | unread, True
        finally:
            file.close()
        return precheck.suspects, precheck.bad_header

    def _all_blocks(self, handle: int) -> int:
        length_bytes = self._store.find(handle).length_bytes if self._store.has(handle) else 0
        return layout.block_bits(0, layout.block_count(length_bytes))

    async def _read[T](self, work: Callable[[], T], size_bytes: int) -> T:
        """Read in a thread, then pause. This is not client work, so it bypasses the disk's lane."""
        clock, lane = self._env.clock, self._directory.lane
        started = clock.monotonic()
        result = await self._env.run_blocking(work, self._directory.path)
        now = clock.monotonic()
        await clock.sleep(self._throttle.after(size_bytes, now - started, now, lane.busy_s))
        return result

    # -- state on disk

    async def load(self) -> None:
        """Load the state that the last run of this server has stored."""
        if self._directory.is_missing:
            return  # `run` does it when the disk is there
        path = self._path()
        read = partial(self._env.disk.read_file, path)
        try:
            with suppress(FileNotFoundError):
                content = await self._env.run_abandonable(read, self._directory.path)
                self.state = scrub_state.decode(content)
        except (OSError, ValueError) as error:
            log.error("%s: %s is not used, the scrub begins anew: %s", self._env.name, path, error)
        self._is_loaded = True
        self._recheck = dict(self.state.damaged)
        if self.state.current is not None:
            self._ahead()
        self._show()

    async def _verify_known(self) -> None:
        for handle, blocks in sorted(self._recheck.items()):
            if self._store.has(handle) and self._directory.writable:
                await verify(self._store, handle, blocks)
            del self._recheck[handle]

    async def save(self) -> None:
        """Store the state. If that fails, only a part of a pass is lost."""
        async with self._saving:
            self._saved_at = self._env.clock.monotonic()
            if not (self._directory.writable and self._is_loaded):
                return
            self.state.damaged = self._recheck | self._damaged()
            work = partial(self._env.disk.write_file, self._path(), scrub_state.encode(self.state))
            try:
                await self._env.run_blocking(work, self._directory.path)
            except OSError as error:
                log.warning("%s: cannot write %s: %s", self._env.name, self._path(), error)

    def _damaged(self) -> dict[int, int]:
        return self._store.damaged_on(self._directory)

    def _path(self) -> str:
        return f"{self._directory.path}/scrub.json"


def _begin_precheck(directory: DataDir, handle: int, length_bytes: int) -> tuple[File, Precheck]:
    """Read the header and the first data. A pause between them would cost another seek."""
    file = directory.open_apart(handle)
    try:
        precheck = Precheck(file, handle, directory.keys)
        precheck.look(0, length_bytes)
        return file, precheck
    except BaseException:
        file.close()
        raise


# -- under the turn


async def verify(store: Store, handle: int, blocks: int, *, header: bool = False) -> int:
    """Verify blocks of a replica under its turn. Returns how many are newly found to be damaged.

    A replica that cannot be read at all counts as one. Errors are logged.
    """
    try:
        return await _verify(store, handle, blocks, header=header)
    except Failure as failure:
        _log_unverified(handle, failure)
        return 1


async def _verify(store: Store, handle: int, blocks: int, *, header: bool) -> int:
    """The same. Raises Failure if it stays unknown whether the replica is sound."""
    before = store.damage.blocks(handle)
    try:
        if header:
            async with store.turns.enter(handle):
                entry = store.find(handle)
                await store.must_exist(entry)
                await store.verify_header(entry)
        while blocks:
            some = blocks & layout.block_bits(0, layout.blocks_in(blocks)[0] + _BLOCKS_PER_TURN)
            async with store.turns.enter(handle):
                await store.verify_blocks(store.find(handle), some)
            blocks &= ~some
    except Failure as error:
        if error.code is Code.NO_REPLICA:
            return 0  # the replica was deleted meanwhile
        if store.has(handle):
            entry = store.find(handle)
            is_unreadable = error.code is Code.DISK and error.errno == errno.EIO
            if not (is_unreadable and entry.directory.writable):
                raise
            note_unreadable(store.damage, entry)
        _log_unverified(handle, error)
        return 1
    return (store.damage.blocks(handle) & ~before).bit_count()


def _log_unverified(handle: int, failure: Failure) -> None:
    log.warning("replica %x cannot be verified: %s", handle, failure.message)
