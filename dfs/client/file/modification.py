"""How this client changes a file: writes, sizes and attributes, and fallocate(2).

Invariants:
- Only the owner of a file changes it. Every write and clear runs between `Writes.begin` and
  `Writes.end`, and no other client gets the file before it ends.
- A small file's bytes are a row of the masters, until it outgrows that. Then they move to chunks
  first, and all later writes go there.
- What lies beyond the end of a file never becomes part of it. A client that died, or a write that
  failed, may have left bytes there. So before a file grows over a gap, the masters truncate them.
"""

import errno
import stat
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial

import msgspec

from dfs.client.chunks.copy_on_write import Copies
from dfs.client.chunks.locations import key_class_of
from dfs.client.file.data_cache import KnownFile
from dfs.client.file.inline_data import Fallocate
from dfs.client.file.runs import RUN_S, Run, RunLimits
from dfs.client.replay.journal import Origin, Write
from dfs.client.rows.local_changes import Extents
from dfs.errors import Code, Failure, os_failure
from dfs.layout import BLOCK_BYTES, FILE_MAX_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import SetAttributes, SetContents
from dfs.net.rpc.retry import retry
from dfs.rules.namespace import flags
from dfs.rules.namespace.permissions import bits_lost_by_change
from dfs.rules.namespace.records import BLOCK_BYTES_OF_STAT
from dfs.runtime.network import Buffer

SET_ID_BITS = stat.S_ISUID | stat.S_ISGID
_EXPECTED_S = 0.01  # between two looks whether other writes have been put
ALLOCATED_END_BYTES = 1 << 40  # of a file, up to where allocated space behind its end is looked for


class ChangingFile(KnownFile):
    """A file that this client writes to."""

    # -- writing

    async def write(self, offset: int, data: Buffer, caller: Credentials) -> None:
        """See `OpenFile.write`."""
        await self._until_answered(partial(self._begin_write, caller))
        try:
            stop = offset + len(data)
            announces = self.shared.sizes.is_followed(self.inode) and stop > await self.size()
            await self._write(offset, data, caller)
        finally:
            self.shared.leases.writes.end(self.inode)
        if announces and len(data):
            await self.announce_size(stop)

    async def announce_size(self, size_bytes: int) -> None:
        """The file is at least so long now: see `dfs.client.file.sizes`."""
        await self.shared.sizes.announce(self.inode, size_bytes)

    def write_at_once(self, offset: int, data: Buffer, caller: Credentials, appends: bool) -> bool:
        """See `OpenFile.write_at_once`. Most writes follow others that are not committed yet."""
        leases, journal = self.shared.leases, self.writes.session.journal
        if (journal and not journal.free_bytes) or not leases.writes.begin(self.inode):
            return False
        try:
            if self.writes.is_clean:
                return self._write_small_at_once(offset, data, caller, appends)
            slot, stop = self.shared.grid.slot_at(offset), offset + len(data)
            row = self.look_at_once()
            start_max, stop_max = self._simple_range(row)
            if row is None or offset > start_max or not offset < stop <= stop_max:
                return False
            if stop > self.shared.grid.bounds(slot)[1] or len(data) > self.shared.credit.left_bytes:
                return False
            if row.quota and not self._reserve_at_once(row, offset, len(data)):
                return False
            if not self.writes.put_at_once(slot, offset, data, caller):
                return False
            if journal:
                self.writes.note_whole(
                    self._enter(_entry(self.inode, offset, data, caller, appends))
                )
        finally:
            leases.writes.end(self.inode)
        self.reader.written(slot, offset, stop)
        self.shared.credit.spend(len(data))
        self.shared.meter.written_bytes += len(data)
        return True

    def _write_small_at_once(
        self, offset: int, data: Buffer, caller: Credentials, appends: bool
    ) -> bool:
        row = self.look_at_once()
        if row is None or row.flags or not len(data):
            return False
        if self.writing_small.locked() or self.writes.expected:
            return False
        if offset + len(data) > row.size_bytes and self.shared.sizes.is_needed(self.inode):
            return False
        make_part = self.writes.make_part_at_once
        if not self.small.write_at_once(offset, data, row.size_bytes, caller, make_part):
            return False
        self._enter_queued(_entry(self.inode, offset, data, caller, appends))
        self.shared.meter.written_bytes += len(data)
        return True

    def save_aside(self, offset: int, data: Buffer, caller: Credentials) -> None:
        """Have a mount save a write in a rescue folder."""
        assert self.shared.recovery is not None
        write = _entry(self.inode, offset, data, caller, False)
        self.shared.recovery.save_aside(write, self._origin())

    def _origin(self) -> Origin:
        if (place := self.shared.leases.held.place_of(self.inode))[0]:
            self.place = place
        return Origin(*self.place, self.storage_class)

    def _enter(self, write: Write) -> Write:
        """Put a write into the journal, which the session has (J6)."""
        session = self.writes.session
        assert session.journal is not None
        write.after = session.commits.added
        row = self.shared.leases.held.inode(self.inode)
        version, is_nameless = self.history.version, self.is_nameless
        if row is not None:
            version, is_nameless = row.data_version, not row.nlink
        session.journal.enter(write, version, self._origin, is_nameless=is_nameless)
        return write

    def _enter_queued(self, write: Write) -> None:
        """The same for a call whose effect is all in the commit queue, or committed."""
        session = self.writes.session
        if session.journal is not None and self.shared.leases.is_dirty(self.inode):
            session.journal.cover(self._enter(write), session.commits.added)

    def write_run(self, run: Run, caller: Credentials) -> bool:
        """See `OpenFile.write_run`."""
        shared = self.shared
        if not shared.leases.writes.begin(self.inode):
            return False
        try:
            limits = self._run_limits()
            if limits is None:
                return False
            pieces, written_s = run(limits)
            parts = []
            for offset, data in pieces:
                shared.meter.written_bytes += len(data)
                shared.credit.spend(len(data))
                for slot, start, stop in shared.grid.pieces(offset, offset + len(data)):
                    parts.append((slot, start, data[start - offset : stop - offset]))
                    self.reader.written(slot, start, stop)
            if parts:
                self.writes.put_answered(parts, caller, shared.leases.now_ns(written_s))
                for offset, data in pieces if self.writes.session.journal else ():
                    self.writes.note_whole(self._enter(_entry(self.inode, offset, data, caller)))
                if self.quota and (row := shared.leases.held.inode(self.inode)):
                    grows = _in_stat_blocks(max(0, self.writes.end - row.size_bytes))
                    shared.quotas.reserve_at_once(self.inode, self.quota, grows)
            return True
        finally:
            shared.leases.writes.end(self.inode)

    def _run_limits(self) -> RunLimits | None:
        """None also with set-id bits: they depend on more than a run knows of callers."""
        shared, row = self.shared, self.look_at_once()
        if row is None or row.mode & SET_ID_BITS or self.writes.is_paused:
            return None
        start_max, stop_max = self._simple_range(row)
        if not stop_max:
            return None
        if row.quota:
            # Only without holes does the file's end say how much quota a run needs.
            if row.allocated_bytes < row.size_bytes or self._blocks_touched:
                return None
            available = shared.quotas.available(self.inode, row.quota)
            start_max = max(row.size_bytes, self.writes.end)
            stop_max = min(stop_max, row.size_bytes + available - available % BLOCK_BYTES_OF_STAT)
            if stop_max < start_max:
                return None
        until_s = shared.env.clock.boottime() + min(RUN_S, shared.leases.left_s())
        free_bytes, journal = shared.dirty_budget.free_bytes, self.writes.session.journal
        if journal:
            free_bytes = int(min(free_bytes, journal.free_bytes, shared.credit.left_bytes))
        return RunLimits(start_max, stop_max, free_bytes, until_s)

    def _simple_range(self, row: Attributes | None) -> tuple[int, int]:
        """Return where a simple write begins and ends at the latest; zeros if none is simple.

        It goes to chunks, and needs no check for a gap. Nor does it give the file a size that
        has to be announced.
        """
        end = self.writes.end
        if row is None or not end or row.flags or self.writing_small.locked():
            return 0, 0
        if self._has_new_key:
            return 0, 0
        size = max(row.size_bytes, end)
        start_max = FILE_MAX_BYTES if self.tail_is_clean else size
        return start_max, size if self.shared.sizes.is_needed(self.inode) else FILE_MAX_BYTES

    async def append(
        self, data: Buffer, caller: Credentials, before: Callable[[int], None] | None = None
    ) -> int:
        """See `OpenFile.append`."""
        await self._until_answered(partial(self._begin_write, caller))
        try:
            async with self.appending:
                offset = await self._until_answered(self.size)
                if before:
                    before(offset)
                await self._write(offset, data, caller, appends=True)
        finally:
            self.shared.leases.writes.end(self.inode)
        await self.announce_size(offset + len(data))
        return offset

    async def _until_answered[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        """Wait for masters that are unavailable, but not for another client that keeps the file."""
        return await self.shared.patiently(ask, clients=False)

    async def _begin_write(self, caller: Credentials) -> None:
        """Like `own`. Raises Failure if the file takes no writes."""
        await self.own()
        try:
            self.must_take_writes(await self.look(), caller)
            await self._follow_key()
        except BaseException:
            self.shared.leases.writes.end(self.inode)
            raise

    @property
    def _has_new_key(self) -> bool:
        return self.locations.key_class != key_class_of(self.shared, self.storage_class)

    async def _follow_key(self) -> None:
        """If the file's class has got another key, commit the earlier writes, and go on with it."""
        if self._has_new_key:
            async with self.writes.paused():
                self.locations.use_key_of(self.storage_class)

    def keep_with_masters(self) -> None:
        """See `OpenFile.keep_with_masters`."""
        self.small.is_record = True

    async def encrypt_contents(self) -> None:
        """See `OpenFile.encrypt_contents`. Writers wait meanwhile."""
        backoff = self.shared.backoff()
        copies = Copies(self.shared, self.locations, self.writes.session, lambda _: None)

        async def attempt() -> None:
            self.small.invalidate()
            if (small := await self.load_small()) and self.locations.key_class:
                await copies.replace_contents(small, (await self.look()).data_version)

        async def recover(failure: Failure) -> None:
            if backoff.is_over or failure.code in (Code.ERRNO, Code.NO_SESSION):
                raise failure
            await backoff.wait()

        await self._until_answered(self.own)
        try:
            await self.look()
            await self._follow_key()
            async with self.writing_small, self.writes.paused():
                try:
                    await retry(attempt, recover)
                finally:
                    self.small.invalidate()
        finally:
            self.shared.leases.writes.end(self.inode)

    async def own(self) -> None:
        """Get ownership of the file, and keep it until `Writes.end`."""
        if not self.shared.leases.writes.begin(self.inode):
            if self.writes.session.journal and not self.writes.is_clean:
                await self.writes.until_stored()  # a release could wait for space without end
            await self.shared.in_time(partial(self.shared.rows.begin_write, self.inode))
        self._inherit_tail()

    def _inherit_tail(self) -> None:
        """Take the last owner's word for a clean tail, once, and before this client writes."""
        grant = self.shared.leases.grant(self.inode)
        if grant is None or grant.clean_version is None:
            return
        version, grant.clean_version = grant.clean_version, None
        row = self.shared.leases.attributes(self.inode)
        if row is not None and row.data_version == version:
            self.learn(row)
            self._tail_clean_at = self.errors.count

    def must_take_writes(self, row: Attributes, caller: Credentials) -> None:
        """Raise ESTALE if the session was lost while this waited, EPERM if the file is immutable.

        The mode of an append-only file cannot change. So a write that would take its set-id bits
        away is refused, as on ext4.
        """
        self.must_not_be_lost()
        if not row.flags:
            return
        changes_mode = caller.uid and bits_lost_by_change(row, caller)
        forbidding = flags.FIXED if changes_mode else flags.IMMUTABLE
        flags.check(row, forbidding, f"write to inode {self.inode}")

    async def _write(
        self, offset: int, data: Buffer, caller: Credentials, *, appends: bool = False
    ) -> None:
        """Take data for the file; no bytes change nothing, as POSIX has it."""
        if not len(data):
            return
        if offset + len(data) > FILE_MAX_BYTES:
            raise os_failure(errno.EFBIG, f"inode {self.inode}")
        session = self.writes.session
        while session.journal and not session.journal.free_bytes and not session.is_over:
            await session.journal.until_trimmed()
        write = Write(self.inode, offset, offset + len(data), data, caller, appends)
        await self._until_answered(partial(self._take, write))
        self.shared.meter.written_bytes += len(data)

    async def _take(self, write: Write) -> None:
        offset, data, caller = write.offset, write.data, write.caller
        async with self.writing_small:
            small = None if self.writes.expected else await self.load_small()
            if small is not None and self.small.takes(write.stop):
                size_bytes, write.data = await self.size(), bytes(data)
                self.must_not_be_lost()
                await self.small.write(offset, data, size_bytes, caller, self._maker(write))
                return
            if self.quota:
                await self._reserve(offset, len(data))
            if len(data) > self.shared.credit.left_bytes:
                await self._write_through(write, small)
                return
            self.shared.credit.spend(len(data))
            if small is not None:
                await self._move_to_chunks(small, offset, caller)
            self.writes.expected += 1
        await self._put_expected(write)

    async def _put_expected(self, write: Write) -> None:
        """Put a write that is counted in `WriteBack.expected`."""
        offset, caller, journal = write.offset, write.caller, self.writes.session.journal
        try:
            if not self.tail_is_clean and offset > await self.size():
                await self._grow(offset, caller)
            await self._put(offset, write.data, caller, write if journal else None)
        finally:
            self.writes.expected -= 1

    async def _write_through(self, write: Write, small: bytes | None) -> None:
        """Write without credit. Other writers of the file wait meanwhile."""

        async def put() -> None:
            if small is not None:
                await self._move_to_chunks(small, write.offset, write.caller)
            self.writes.expected += 1
            await self._put_expected(write)

        while self.writes.expected:  # these have their credit, and are about to be put
            await self.shared.env.clock.sleep(_EXPECTED_S)
        await self.writes.until_stored()
        await self.writes.write_through(put, write)

    def _maker(self, write: Write) -> Callable[[SetContents], Awaitable[None]]:
        """Return what carries out a call on a small file, and enters it in the same step."""

        def taken() -> None:
            if self.lost is None:  # else the leader has carried it out
                self._enter_queued(write)

        return partial(self.writes.make_part, taken=taken)

    async def _reserve(self, offset: int, length_bytes: int) -> None:
        """Reserve quota for what a write may need. Raises EDQUOT."""
        needed = self._quota_needed(await self.look(), offset, length_bytes)
        await self.shared.quotas.reserve(self.inode, self.quota, needed)

    def _reserve_at_once(self, row: Attributes, offset: int, length_bytes: int) -> bool:
        blocks_touched = self._blocks_touched
        needed = self._quota_needed(row, offset, length_bytes)
        if self.shared.quotas.reserve_at_once(self.inode, row.quota, needed):
            return True
        self._blocks_touched = blocks_touched  # `_reserve` counts this write again
        return False

    def _quota_needed(self, row: Attributes, offset: int, length_bytes: int) -> int:
        """Count a write, and return what all uncommitted ones may need."""
        stop = offset + length_bytes
        if self.writes.is_clean:
            self._blocks_touched = 0
        if row.allocated_bytes < row.size_bytes or offset > max(row.size_bytes, self.writes.end):
            # The file has holes, and only the chunkservers know where.
            self._blocks_touched += -(-stop // BLOCK_BYTES) - offset // BLOCK_BYTES
        grows = max(0, max(self.writes.end, stop) - row.size_bytes)
        needed = min(grows, self.writes.pending_bytes + length_bytes)
        return _in_stat_blocks(max(needed, self._blocks_touched * BLOCK_BYTES))

    async def _move_to_chunks(self, small: bytes, offset: int, caller: Credentials) -> None:
        """Write a small file's bytes to chunks. The next write begins at `offset`."""
        if small and not self.tail_is_clean:  # a client that died may have begun to move it
            await self._grow(max(offset, await self.size()), caller)
        errors = self.errors.count
        self.writes.move(has_bytes=bool(small))
        if small:
            await self._put(0, small, caller)
        self.small.outgrow(errors)

    async def _put(
        self, offset: int, data: Buffer, caller: Credentials, write: Write | None = None
    ) -> None:
        """Take data that is to go to chunks. With its first part, `write` enters the journal.

        From then on the call succeeds even if the session ends.
        """
        is_entered = False
        try:
            for slot, start, stop in self.shared.grid.pieces(offset, offset + len(data)):
                whole = stop - start == len(data)
                piece = data if whole else memoryview(data)[start - offset : stop - offset]
                await self.writes.put(slot, start, piece, caller)
                if write is not None and not is_entered:
                    self.must_not_be_lost()
                    write.data, is_entered = bytes(data), True
                    self._enter(write)
                self.reader.written(slot, start, stop)
        finally:
            if write is not None and is_entered:
                self.writes.note_whole(write)

    # -- sizes and other attributes

    async def set_attributes(self, operation: SetAttributes) -> Attributes:
        """Change attributes after the writes before, and before those that follow.

        Also a chmod waits for the writes: their commit would undo the times and bits that it sets.
        """
        beside = await self._set_beside_writes(operation)
        if beside is not None:
            return beside
        if operation.size_bytes is None:
            return await self._set_attributes(operation)
        empties = not (operation.size_bytes or operation.grow_only)
        with self.writes.removal() if empties else nullcontext():
            # Not during a move to chunks, nor between an append's look at the end and its data.
            async with self.appending, self.writing_small:
                return await self._set_attributes(operation)

    async def _set_attributes(self, operation: SetAttributes) -> Attributes:
        async with self.writes.paused():
            if operation.size_bytes is not None:
                return await self._set_size(operation)
            answer = await self.shared.local.perform(operation)
            if isinstance(answer, Attributes):
                return answer
            return await self.shared.sessions.set_attributes(operation)

    async def _set_beside_writes(self, operation: SetAttributes) -> Attributes | None:
        """Change a file of ours without waiting for its writes, whose commit keeps the times.

        None where the commit would take set-id bits away, or change the size. None also where
        a deferred size would replace the new mtime after a crash.
        """
        mode = operation.mode or 0
        if operation.size_bytes is not None or not self.is_ours or mode & SET_ID_BITS:
            return None
        sets_mtime = operation.mtime_ns is not None or operation.mtime_now
        async with self.writes.committing:  # a commit in progress has the times from before
            if sets_mtime and self.writes.has_deferred_size:
                return None
            answer = await self.shared.local.perform(operation)
            if not isinstance(answer, Attributes):
                return None
            if sets_mtime:
                self.writes.mtime_ns = answer.mtime_ns
        return self.shown(answer)

    async def _set_size(self, operation: SetAttributes) -> Attributes:
        """Set the size in the session in which the file was opened.

        What was written in it may be lost with it. In a later session the file would get zeros.
        """
        old_end, session = await self.size(), self.writes.session
        self.must_not_be_lost()
        if await self.load_small() is not None:
            done = await self.shared.local.perform(operation, session=session)
            if isinstance(done, Attributes):
                self._truncated(done, old_end)
                return done
        operation = msgspec.structs.replace(operation, keep_tail=self.tail_is_clean)
        here = await self._set_size_here(operation, old_end)
        answer = here
        if answer is None:
            change = partial(self.shared.sessions.set_attributes, operation, session=session)
            answer = await self.shared.quotas.patiently(change)
            self._truncated(answer, old_end)
        if answer.size_bytes < old_end:
            self._tail_clean_at = self.errors.count
        truncating = partial(self.writes.finish_truncations, old_end, answer.size_bytes)
        if here is None:
            await truncating()
        else:
            self.shared.nursery.start_soon(truncating)
        return answer

    async def _set_size_here(self, operation: SetAttributes, old_end: int) -> Attributes | None:
        """Truncate a file of ours with few chunks. None where the masters have to do it.

        They do it also when the size stays the same: only they know of space behind the end.
        """
        leases = self.shared.leases
        if not (self.is_ours and leases.owns(self.inode)) or operation.size_bytes == old_end:
            return None
        if not await self.locations.learn_all(leases.count_extents(self.inode)):
            return None
        extents = Extents(self._extents)
        session = self.writes.session
        answer = await self.shared.local.perform(operation, session=session, extents=extents)
        if not isinstance(answer, Attributes):
            return None
        self.history.version = answer.data_version
        self.invalidations += 1
        self.reader.changed(min(old_end, answer.size_bytes), max(old_end, answer.size_bytes))
        self.writes.truncated(answer.size_bytes, extents.changed)
        return answer

    def _extents(self) -> dict[bytes, bytes] | None:
        """Return the file's chunks as rows; None where other clients may have changed them."""
        row = self.shared.leases.attributes(self.inode)
        if row is None or not self.learn(row):
            return None
        blocks = -(-row.allocated_bytes // BLOCK_BYTES)
        return self.locations.extents(self.shared.leases.count_extents(self.inode), blocks)

    async def _grow(self, offset: int, caller: Credentials) -> None:
        """Let the file end at `offset` before a write there leaves a gap.

        The masters truncate what may lie in the gap: uncommitted data of a client that died, or
        parts of a failed write of ours. Once is enough: later only this client writes there.
        """
        operation = SetAttributes(
            self.inode, caller, size_bytes=offset, through_handle=True, grow_only=True
        )
        answer = await self._set_attributes(operation)
        if answer.size_bytes == offset:
            self._tail_clean_at = self.errors.count

    def _truncated(self, answer: Attributes, old_end: int) -> None:
        version = self.history.version
        if version is not None and answer.size_bytes != old_end:
            self.history.version = version + 1
        if self.learn(answer):
            self.invalidate()
        self.writes.truncated(answer.size_bytes)

    # -- fallocate(2)

    async def clear_in_turn(self, request: Fallocate) -> None:
        """Clear part of the file. Until this ends, this client owns it and nobody appends."""
        try:
            row = await self.look()
            self.must_take_writes(row, request.caller)
            await self._follow_key()
            if request.clearing is not Clearing.ROOM:
                flags.check(row, flags.FIXED, f"fallocate of inode {self.inode}")
            if not await self._clear_small(request):
                await self._clear_in_chunks(request)
            if self.writes.session.journal:
                self.must_not_be_lost()
                start, stop, clearing, caller, grows = request
                self._enter_queued(
                    Write(self.inode, start, stop, b"", caller, False, clearing, grows)
                )
            if self.shared.sync:  # a new size may be all that has changed
                await self.shared.commit()
        finally:
            self.appending.release()
            self.shared.leases.writes.end(self.inode)

    async def _clear_small(self, request: Fallocate) -> bool:
        """Clear part of a small file, as one write. False: its bytes have to go to chunks.

        Only chunks can hold larger files, and only there does a quota count space behind the end.
        """
        _, stop, clearing, caller, grows = request
        async with self.writing_small:
            small = None if self.writes.expected else await self.load_small()
            if small is None:
                return False
            if clearing is Clearing.HOLE and not small:  # a row of no bytes would take space
                await self._change_nothing(caller)
                return True
            size = await self.size()
            is_counted = self.quota and stop > size and not grows
            if clearing is Clearing.ROOM and (is_counted or not self.small.takes(stop)):
                return False
            await self.small.clear(request, size)
            if grows and stop > await self.size():
                await self._grow(stop, caller)
        return True

    async def _change_nothing(self, caller: Credentials) -> None:
        """Give the file new times, and take its set-id bits away: Linux does so for every clear."""
        async with self.writes.paused():
            await self.writes.clear(0, 0, Clearing.HOLE, 0, caller)

    async def _clear_in_chunks(self, request: Fallocate) -> None:
        """Write zeros to blocks that are cleared in part. The chunkservers clear whole blocks."""
        start, stop, clearing, caller, grows = request
        size = await self.size()
        if grows and start > size and not self.tail_is_clean:
            await self._grow(start, caller)
            size = start
        end = stop if grows else size
        if clearing is Clearing.ROOM:
            first, last = start // BLOCK_BYTES, -(-stop // BLOCK_BYTES)
            edges = [(size, min(end, -(-size // BLOCK_BYTES) * BLOCK_BYTES))]
            async with self.writing_small:
                small = None if self.writes.expected else await self.load_small()
                if small is not None:
                    await self._move_to_chunks(small, 0, caller)
        else:
            first, last = -(-start // BLOCK_BYTES), stop // BLOCK_BYTES
            edges = [(start, min(first * BLOCK_BYTES, end)), (last * BLOCK_BYTES, min(stop, end))]
            if first > last:  # all of it lies within one block
                edges = [(start, min(stop, size))]
        edges = [(begin, until) for begin, until in edges if begin < until]
        for begin, until in edges:
            await self._write(begin, bytes(until - begin), caller)
        if clearing is Clearing.HOLE:
            last = min(last, await self._allocated_end(size))
        if first < last:
            await self._clear_blocks(first, last, end, request)
        elif end > await self.size():
            await self._grow(end, caller)
        elif not edges:
            await self._change_nothing(caller)

    async def _clear_blocks(self, first: int, last: int, end: int, request: Fallocate) -> None:
        """Clear the blocks [first, last). The file is as long as `end` at least then."""
        start, stop, clearing, caller, grows = request
        if self.quota and clearing is not Clearing.HOLE:
            await self._reserve(start, stop - start)
        async with self.writes.paused():
            size = await self.size()  # this client may have written behind the end meanwhile
            used = -(-size // BLOCK_BYTES) if clearing is Clearing.ROOM else first
            try:
                if first < min(last, used):
                    await self.writes.clear(first, min(last, used), clearing, 0, caller)
                if max(first, used) < last:  # garbage may lie behind the end
                    behind = Clearing.ZEROS if clearing is Clearing.ROOM else clearing
                    end = max(end, size) if grows else 0
                    await self.writes.clear(max(first, used), last, behind, end, caller)
            finally:
                self.reader.changed(first * BLOCK_BYTES, last * BLOCK_BYTES)
                self.invalidations += 1

    async def _allocated_end(self, size: int) -> int:
        """Return the first block behind which no space can be freed, as far as is known."""
        has_more = (await self.look()).allocated_bytes > size
        return -(-max(size, ALLOCATED_END_BYTES * has_more) // BLOCK_BYTES)


def _entry(
    inode: int, offset: int, data: Buffer, caller: Credentials, appends: bool = False
) -> Write:
    """The journal keeps the data for longer than its caller does. `bytes` are not copied."""
    return Write(inode, offset, offset + len(data), bytes(data), caller, appends)


def _in_stat_blocks(size_bytes: int) -> int:
    """Round up as quotas do."""
    return size_bytes + -size_bytes % BLOCK_BYTES_OF_STAT
