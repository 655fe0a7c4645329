"""Simulated clients that have one file open, with stand-ins for their kernels and programs."""

from contextlib import AsyncExitStack, contextmanager
from functools import partial

import trio

from dfs.client.rows.dependent_caches import NoCaches, every
from dfs.messages.common import ROOT
from dfs.runtime.broadcast import Broadcast
from tests.support.scenarios import simulate, write_file
from tests.support.sim_credentials import limited_client, make_credential, make_volume


class Programs:
    """A `FileUser` whose calls a test opens and ends."""

    def __init__(self):
        self._calls = 0
        self._ended = Broadcast()

    @contextmanager
    def call(self):
        self._calls += 1
        try:
            yield
        finally:
            self._calls -= 1
            self._ended.notify_all()

    def is_in_call(self):
        return self._calls > 0

    async def until_call_ends(self):
        await self._ended.wait()

    def is_reading(self):
        return False

    async def until_read(self):
        pass


class Node(NoCaches):
    """A client with the file open. It counts how often its caches are invalidated."""

    def __init__(self, name, client, file):
        self.name, self.client, self.file, self.lease = name, client, file, file.lease
        self.locks = client.shared.locking
        self.invalidations = self.total_invalidations = 0
        client.shared.leases.caches = self

    def holds(self, inode):
        return self.client.is_open(inode)

    async def invalidate(self, changing):
        self.invalidations += any(rows.inode == self.file.inode for rows in changing)

    def invalidate_all(self, chosen=every):
        self.total_invalidations += 1


class Scene:
    def __init__(self, cluster):
        self.cluster, self.nodes, self.inode = cluster, [], 0
        self.clock = cluster.world.clock

    async def until(self, holds, within_s=30.0, step_s=0.01):
        deadline = self.clock.monotonic() + within_s
        while not holds():
            assert self.clock.monotonic() < deadline, "it has not happened in time"
            await self.clock.sleep(step_s)

    def owner(self, inode=0):
        """The session that the leader takes for the owner."""
        return self.cluster.leadership().leases.table.owner(inode or self.inode)

    def slow_down(self, node, seconds):
        """Each release of the node takes so long, as with slow disks."""
        leases = node.client.shared.leases
        commit = leases.commit

        async def commit_late(inodes):
            await self.clock.sleep(seconds)
            await commit(inodes)

        leases.commit = commit_late

    def cut_off(self, node, *, is_noticed):
        """As if its process were killed, which ends its connections, or its machine."""
        self.cluster.world.isolate(node.name)
        node.client.give_up()
        if is_noticed:
            self.cluster.world.reset_links(node.name, self.cluster.leader())

    async def change_leader(self):
        old = self.cluster.leader()
        self.cluster.world.crash(old)
        await self.cluster.until_leader()


async def pause(at, node, work):
    """The node is silent for longer than its leases last. Returns whether its session lives."""
    session = node.client.session
    at.cluster.world.isolate(node.name)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await at.clock.sleep(6.5)
    at.cluster.world.heal()
    await node.client.attributes(node.client.root_inode)
    return node.client.session == session


def play(tmp_path, story, *, nodes, limited=False, **how):
    """Run the story with so many nodes, which have the file `f` of four bytes open.

    If `limited`, they have a volume's credential instead of the cluster's key.
    """

    async def scenario(cluster):
        scene, connect = Scene(cluster), cluster.client
        if limited:
            async with cluster.client("admin") as admin:
                await cluster.until_registered(admin, 3)
                await make_credential(cluster, admin, "tenant", await make_volume(admin, b"volume"))
            connect = partial(limited_client, cluster, "tenant")
        async with AsyncExitStack() as stack:
            for name in (f"node{number}" for number in range(nodes)):
                client = await stack.enter_async_context(connect(name, sync=False))
                if not scene.inode:
                    if not limited:
                        await cluster.until_registered(client, 3)
                    scene.inode = await write_file(client, b"f", b"data", sync=True)
                file = await client.open_file(scene.inode, ROOT, write=True)
                scene.nodes.append(Node(name, client, file))
            await story(scene)

    simulate(tmp_path, scenario, **how)
