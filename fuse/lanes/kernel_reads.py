"""Passes the kernel's READ requests to lanes, and those that a lane *returns* unserved to libfuse.

A lane is a C thread with its own connection to a chunkserver. `_calls.c` offers each READ before
libfuse sees it. After `STREAK` of them in a row have gone to lanes, a *run* (a loop in C) takes the
following ones without Python, as long as the event loop is idle.

Invariants:
- The event loop is the only reader of the device.
- A returned request goes to libfuse, or to `answer_returned_below`. It is never offered again.
- After `stop` no lane writes to the device.
"""

import logging
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from struct import Struct

import pyfuse3
import trio

from dfs.client.access_times import Policy
from dfs.client.chunks.hedging import LARGE_BYTES
from dfs.client.lanes.carrier import ALL_INODES
from dfs.client.lanes.granting import Granter, Read
from dfs.client.lanes.meter import LaneMeter
from dfs.client.lanes.pool import LANE_BYTES, LanePool
from dfs.config import Client as ClientConfig
from dfs.config import Mount
from dfs.runtime import Buffer, Env
from dfs.runtime.real.lane import open_compiled
from dfs.runtime.real.scheduler import InPlace
from fuse import calls
from fuse.backend import AccessTimes
from fuse.coherence.pages import Pages
from fuse.errors import handler
from fuse.handlers.handles import Handles

try:
    from dfs.runtime.real import _tls  # noqa: F401 -- a lane can use no other TLS
    from fuse.lanes import _native
except ImportError as _error:
    NOT_BUILT = f"{_error}; install gcc, libssl-dev, libxxhash-dev and libzstd-dev, then dfs anew"
else:
    NOT_BUILT = calls.WHY_NOT or calls.fitting(_native)[1]

log = logging.getLogger(__name__)

REQUEST = Struct("=4xI32xQQII16x")  # opcode, handle, offset, length, flags of the read
HEADER = Struct("=8xQQ")  # of a request: its number, and its inode
ANSWER = Struct("=IiQ")  # length, negative errno, number of the request
STREAK = 4
RUN_S = 0.025
RUN_READS = 32
NEAR_BYTES = 512 << 10  # a read this near the last one may be sequential, so a run leaves it


def why_no_lanes(config: ClientConfig) -> str:
    """Say why a mount with this configuration has no lanes; "" if it has them."""
    if not config.mount.lanes:
        return "`mount.lanes` is 0"
    if config.cache_dir:
        return "reads go through `cache_dir`"
    if config.limits.cache_bytes < 2 * LANE_BYTES:
        return "`limits.cache_bytes` is too small"
    return NOT_BUILT


class KernelReads:
    """The lanes of one mount."""

    def __init__(
        self,
        env: Env,
        config: Mount,
        device: int,
        *,
        handles: Handles,
        pages: Pages,
        times: AccessTimes,
        meter: LaneMeter,
    ) -> None:
        self._device = device
        self._handles = handles
        self._pages = pages
        self._times = times
        self._wakeup = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._carrier = _native.Carrier(device, self._wakeup)
        open_lane = partial(open_compiled, partial(_native.Thread, self._carrier))
        self._pool = LanePool(open_lane, config.lanes, meter)
        self._granter = Granter(env, self._carrier, self._pool, config.lane_stream_bytes_per_s)
        meter.update = self._pool.collect
        self._returned = deque[bytes]()
        self._streak = 0
        self._is_stopped = False
        self.is_due = False  # whether the waiter has to call `next_request`
        self.on_taken: Callable[[], None] = lambda: None
        self.on_returned: Callable[[], None] = lambda: None

    async def run(self) -> None:
        """Take reads until cancelled."""
        calls.offer_reads(self._offer)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._granter.watch)
                while True:
                    await trio.lowlevel.wait_readable(self._wakeup)
                    os.eventfd_read(self._wakeup)
                    self._take_back()
        finally:
            self.stop()
            os.close(self._wakeup)

    def stop(self) -> None:
        """Leave all reads to the ordinary path, for good."""
        self._is_stopped = True
        self._carrier.revoke(ALL_INODES)

    def revoke(self, inode: int) -> None:
        if self._pool.meter.lanes:
            self._carrier.revoke(inode)

    async def answer_returned_below(self, inode: int, offset: int) -> None:
        """Answer the file's returned reads for the page cache, lowest first.

        The caller does this itself, because they could wait for ever for the task that it occupies.
        """
        while request := self._pop_returned_below(inode, offset):
            try:
                error, data = 0, await self._read_returned(request)
            except pyfuse3.FUSEError as refusal:
                error, data = refusal.errno, b""
            except BaseException:  # the caller was killed
                self._queue([request])
                raise
            number, _ = HEADER.unpack_from(request)
            with suppress(FileNotFoundError):  # the request is aborted
                os.writev(
                    self._device, [ANSWER.pack(ANSWER.size + len(data), -error, number), data]
                )

    def _pop_returned_below(self, inode: int, offset: int) -> bytes:
        self._take_back()
        lowest = b""
        for request in self._returned:
            _, _, start, _, flags = REQUEST.unpack(request)
            fills_pages = not flags & calls.READ_PAST_CACHE
            if HEADER.unpack_from(request)[1] == inode and fills_pages and start < offset:
                lowest, offset = request, start
        if lowest:
            self._returned.remove(lowest)
            self.is_due = bool(self._returned)
        return lowest

    @handler
    async def _read_returned(self, request: bytes) -> Buffer:
        _, number, offset, length_bytes, _ = REQUEST.unpack(request)
        handle = self._handles.get(number)
        return await self._pages.read(handle, offset, length_bytes, fills_pages=True)

    def _take_back(self) -> None:
        if requests := self._granter.take_back():
            self._queue(requests)

    def _queue(self, requests: list[bytes]) -> None:
        self._returned.extend(requests)
        self._streak = 0
        self.is_due = True
        self.on_returned()

    def next_request(self, in_place: InPlace) -> tuple[int, bytes]:
        """Do what is due. Returns how many reads went on lanes, and a request to put back."""
        if self._returned:
            request = self._returned.popleft()
            self.is_due = bool(self._returned)
            return 0, request
        events, idle_s = in_place.idle()
        taken, left = self._carrier.run(
            calls.memory_for_request(), events, min(idle_s, RUN_S), RUN_READS, NEAR_BYTES
        )
        if taken:
            self._pool.meter.run_reads += taken
            self._granter.note_submitted()
        return (taken + 1, b"") if left and self._offer(left) else (taken, left)

    def _offer(self, request: bytes) -> bool:
        """Returns whether a lane has taken the request, which may be of any kind."""
        try:
            read = self._submit(request) if len(request) == REQUEST.size else None
        except Exception:  # as in `fuse.errors.handler`, the mount lives on
            log.exception("granting a read: an error in this program, so it takes no lane")
            return self._withdraw(request)
        self._streak = self._streak + 1 if read and read.permits_runs else 0
        self.is_due = self._streak >= STREAK or bool(self._returned)
        if read:
            self.on_taken()
        return read is not None

    def _withdraw(self, request: bytes) -> bool:
        """Undo a grant that may be half made. Returns whether the request is a returned one now.

        If a lane has answered it already, the kernel ignores the second answer.
        """
        self._carrier.revoke(ALL_INODES)
        self._take_back()
        return request in self._returned

    def _submit(self, request: bytes) -> Read | None:
        opcode, number, offset, length_bytes, flags = REQUEST.unpack(request)
        handle = self._handles.find(number)
        if opcode != calls.READ or handle is None or self._is_stopped:
            return None
        if not handle.was_read and length_bytes <= LARGE_BYTES:
            return None  # it may be the only one of a small file
        file = handle.file.settled()
        if file is None or not self._pages.may_be_ignored(handle):
            return None
        is_far_ahead = length_bytes > LARGE_BYTES and not flags & calls.READ_PAST_CACHE
        # Another open may change what `may_be_ignored` says of a direct handle.
        needs_each_read = handle.is_direct or self._times.policy is Policy.STRICT
        read = Read(
            request,
            file_handle=number,
            start=offset,
            stop=offset + length_bytes,
            is_far_ahead=is_far_ahead,
            permits_runs=(length_bytes < LARGE_BYTES or is_far_ahead) and not needs_each_read,
        )
        if not self._granter.offer(file, read):
            return None
        if read.permits_runs:  # a run may fill any page
            self._pages.note_filled(handle)
        elif not flags & calls.READ_PAST_CACHE:
            self._pages.note_filled(handle, read.start, read.stop)
        handle.note_read(self._times)
        return read
