"""The waiter, runs and real lanes to a cluster in this process. A socket stands for the device."""

import os
import socket
from dataclasses import replace

import pytest
import trio

from dfs.client import open_client
from dfs.client._lanes.meter import LaneMeter
from dfs.client.access_times import Policy
from dfs.config import Client as ClientConfig
from dfs.config import ClientLimits, Mount
from dfs.messages.common import ROOT
from dfs.metrics.instruments import Timings
from dfs.runtime.real import RealEnv, scheduler
from fuse import calls
from fuse._lanes.kernel_reads import STREAK, KernelReads, why_no_lanes
from fuse.handles import Handles
from fuse.pages import Pages
from fuse.waiter import Waiter
from tests.client.loopback import LoopbackCluster
from tests.simulation.mount_lanes import LAYOUT, READ, parse
from tests.support.scenarios import content, write_file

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
            client.shared.env.clock,
            Mount(),
            device.fileno(),
            handles=self.handles,
            pages=Pages(self.handles, None, kernel_drops=True),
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
    assert not session.lanes.has_returned_reads()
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
