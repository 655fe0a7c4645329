"""The waiter, runs and real lanes to a cluster in this process. A socket stands for the device."""

import errno
import os
import socket
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from dfs.client import open_client
from dfs.client.access_times import Policy
from dfs.client.lanes.carrier import ALL_INODES, Cause
from dfs.client.lanes.meter import LaneMeter
from dfs.config import Client as ClientConfig
from dfs.config import ClientLimits, Mount
from dfs.daemon.metrics.instruments import Timings
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.runtime.real import RealClock, RealEnv, scheduler
from fuse import calls
from fuse.coherence.pages import Pages
from fuse.handlers.handles import Handles
from fuse.lanes.kernel_reads import ANSWER, STREAK, KernelReads, why_no_lanes
from fuse.waiter import Waiter
from tests.client.loopback import LoopbackCluster
from tests.credentials.tenant import fails_with
from tests.fuse.memory import MemoryClient
from tests.simulation.mount_lanes import LAYOUT, READ, parse
from tests.support.kernel_cache import pages_of
from tests.support.scenarios import content, write_file

pytestmark = pytest.mark.usefixtures("abrupt_end")

PAGE, HEADER_BYTES = 4096, 16
DATA = content(1, 1 << 20)
OFFSETS = 200_000, 1_000_000
LIMITS = ClientLimits(local_replicas=0, packet_bytes=64 << 10)


class Session:
    """Does what libfuse, `_calls.c` and the handler do. Its own answers have no header."""

    def __init__(self, client, kernel, device, monkeypatch):
        self._client, self._kernel, self._device = client, kernel, device
        self._held, self.handles = [], Handles(lambda inode: None)
        monkeypatch.setattr(calls, "put_back", self._held.append)
        monkeypatch.setattr(calls, "offer_reads", lambda take: None)
        monkeypatch.setattr(calls, "memory_for_request", lambda: bytearray(PAGE))
        self.meter, self.after_offer = LaneMeter(Timings()), lambda: None
        self.lanes = KernelReads(
            client.shared.env,
            Mount(),
            device.fileno(),
            handles=self.handles,
            pages=pages_of(self.handles),
            times=client.access_times,
            meter=self.meter,
        )
        self._waiter = Waiter(device.fileno())
        self._waiter.use_lanes(self.lanes)

    async def serve(self):
        while await self._waiter.wait():
            if self._held:
                raw = self._held.pop()
            elif self.lanes._offer(raw := self._device.recv(PAGE)):
                self.after_offer()
                continue
            handle = self.handles.get(parse(raw).file_handle)
            handle.note_read(self._client.access_times)
            self._device.send(await handle.file.read(parse(raw).offset, PAGE))

    async def open(self, inode, flags=os.O_RDONLY):
        return self.handles.add(await self._client.open_file(inode, ROOT, write=False), flags)

    async def lane_reads(self, number):
        """Read enough for a run. Returns how many answers came from a lane."""
        inode, count = self.handles.get(number).file.inode, 0
        for offset in OFFSETS * STREAK:
            self._client.shared.cache.drop(inode)
            self._kernel.send(LAYOUT.pack(LAYOUT.size, READ, 2, inode, number, offset, PAGE))
            await trio.lowlevel.wait_readable(self._kernel)
            answer = self._kernel.recv(2 * PAGE)
            assert answer[-PAGE:] == DATA[offset : offset + PAGE]
            count += len(answer) == HEADER_BYTES + PAGE
        return count


async def exercise(client, session):
    """Each loop ends at once, unless the machine stalls and reads are late."""
    inode, meter = await write_file(client, b"f", DATA, sync=True), session.meter
    for policy, flags in ((Policy.STRICT, os.O_RDONLY), (Policy.RELATIVE, os.O_APPEND)):
        client.access_times.policy, number = policy, await session.open(inode, flags)
        while await session.lane_reads(number) < 2 * STREAK:
            pass
    assert not meter.run_reads
    session.after_offer = lambda: session.lanes.revoke(inode)
    while not meter.returned_reads["revoked"]:
        await session.lane_reads(number)
    assert not session.lanes._returned
    session.after_offer = lambda: None
    await session.open(inode, os.O_RDWR)  # through which the file may be mapped
    assert not await session.lane_reads(number)
    number = await session.open(inode)
    while not meter.run_reads:
        await session.lane_reads(number)
    session.lanes.stop()
    assert not await session.lane_reads(number)


def test_each_read_is_answered_once_by_a_lane_or_its_handler(tmp_path, monkeypatch, expected_logs):
    expected_logs("")  # after a stall of the machine

    async def main():
        async with trio.open_nursery() as servers:
            await (cluster := LoopbackCluster(servers, tmp_path)).start()
            config = replace(cluster.client_config(), limits=LIMITS)
            async with open_client(RealEnv("mount"), config, "mount") as client:
                with scheduler.installed():
                    session = Session(client, kernel, device, monkeypatch)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(session.lanes.run)
                    nursery.start_soon(session.serve)
                    await exercise(client, session)
                    nursery.cancel_scope.cancel()
            servers.cancel_scope.cancel()

    kernel, device = socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    with kernel, device:
        trio.run(main)


class Carrier:
    """Returns its reads when they are revoked."""

    def __init__(self):
        self.sent, self._returned = [], []

    def revoke(self, inode):
        for raw in [raw for raw in self.sent if inode in (ALL_INODES, parse(raw).inode)]:
            self.sent.remove(raw)
            self._returned.append((raw, parse(raw).inode, Cause.REVOKED))

    def take_back(self):
        returned, self._returned = self._returned, []
        return returned


class Busy:
    """A mount in which no task is free for returned reads. Each of its two files has one page."""

    def __init__(self, kernel, device):
        self._kernel, self.handles = kernel, Handles(lambda inode: None)
        self.pages = pages_of(self.handles)
        parts = {"handles": self.handles, "pages": self.pages, "meter": LaneMeter(Timings())}
        self.lanes = KernelReads(RealEnv("mount"), Mount(), device.fileno(), times=None, **parts)
        self.carrier = self.lanes._carrier = self.lanes._granter._carrier = Carrier()
        self.pages.revoke_grants = self.carrier.revoke
        self.pages.answer_returned_below = self.lanes.answer_returned_below

    async def play(self, scene):
        client, self.numbers = MemoryClient(RealClock()), []
        for name in (b"f", b"g"):
            file = await client.create_file(Create(1, name, 0o644, True, ROOT))
            await file.write(0, DATA[:PAGE])
            self.numbers.append(self.handles.add(file, os.O_RDONLY))
        self.handle = self.handles.get(self.numbers[0])
        await scene(self)

    def request(self, unique, offset, file=0):
        inode = self.handles.get(number := self.numbers[file]).file.inode
        return LAYOUT.pack(LAYOUT.size, READ, unique, inode, number, offset, 2 * PAGE)

    async def read_behind_the_end(self):
        assert not await self.pages.read(self.handle, 4 * PAGE, PAGE, fills_pages=True)

    def answers(self):
        with suppress(BlockingIOError):
            while answer := self._kernel.recv(3 * PAGE):
                length_bytes, error, unique = ANSWER.unpack_from(answer)
                assert length_bytes == len(answer)
                yield unique, -error, answer[ANSWER.size :]


def play(scene):
    kernel, device = socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    with kernel, device:
        busy = Busy(kernel, device)
        try:
            trio.run(busy.play, scene)
        finally:
            os.close(busy.lanes._wakeup)


@fails_with(
    (Pages._read_for_cache, "self.revoke_grants(file.inode)", "pass"),
    (Pages._read_for_cache, "if self.answer_returned_below:", "if False:"),
)
def test_a_read_behind_the_end_answers_the_earlier_ones_of_its_file():
    async def scene(at):
        others = [at.request(3, 0, file=1), at.request(4, 6 * PAGE)]
        at.carrier.sent += [at.request(1, 2 * PAGE), at.request(2, 0), *others]
        at.carrier.revoke(parse(others[0]).inode)
        await at.read_behind_the_end()
        assert list(at.answers()) == [(2, 0, DATA[:PAGE]), (1, 0, b"")]
        assert [at.lanes.next_request(None)[1] for _ in others] == others

    play(scene)


def test_an_earlier_read_has_its_own_failure_and_outlives_a_killed_caller(
    monkeypatch, expected_logs
):
    expected_logs("none is left", required=True)

    async def read(file, offset, length_bytes):
        if offset == 0:
            raise Failure(Code.NO_REPLICA, "none is left")
        return await trio.sleep_forever() if offset == PAGE else b""

    async def scene(at):
        monkeypatch.setattr(type(at.handle.file), "read", read)
        at.carrier.sent += [at.request(1, 0), slow := at.request(2, PAGE)]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(at.read_behind_the_end)
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
        assert list(at.answers()) == [(1, errno.EIO, b"")]
        assert at.lanes.is_due
        assert at.lanes.next_request(None) == (0, slow)

    play(scene)


@pytest.mark.parametrize("was_sent", [False, True])
def test_an_error_while_granting_leaves_the_read_to_its_handler_once(was_sent, expected_logs):
    expected_logs("an error in this program", required=True)

    def submit(carrier, raw):
        carrier.sent += [raw] * was_sent
        raise KeyError

    async def scene(at):
        at.lanes._submit = partial(submit, at.carrier)
        assert at.lanes._offer(raw := at.request(1, 0)) == was_sent
        assert list(at.lanes._returned) == [raw] * was_sent

    play(scene)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"mount": Mount(lanes=0)}, "mount.lanes"),
        ({"cache_dir": "/cache"}, "cache_dir"),
        ({"limits": ClientLimits(cache_bytes=0)}, "cache_bytes"),
    ],
)
def test_a_mount_knows_why_it_has_no_lanes(settings, reason):
    usual = ClientConfig("cluster", "key", ())
    assert not why_no_lanes(usual)
    assert reason in why_no_lanes(replace(usual, **settings))
