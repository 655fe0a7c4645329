"""The operator of packs, beside the workloads of any profile.

It gives the root a class that packs at once. At random times it freezes chunks, applies, compacts,
gives files another class, and changes a class's code, tier, bucket and times. It has a few files of
its own, so that each profile has something to pack. Its orders may fail while faults last.

Afterwards they must succeed (`check`), and every pack must be whole and without a dead item. Then
everything is deleted, and nothing may be left in the state, on the disks or in the bucket. If the
plan has a dump, the cluster is founded anew from it before that, and the archivist's files that
have not changed since must be there (`recover`).
"""

import random
import stat
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import cycle

import trio
from msgspec.structs import replace

from dfs.client import Client, classes, open_client, snapshots
from dfs.errors import Failure
from dfs.messages.classes import NEVER, StorageClass
from dfs.messages.common import ROOT
from dfs.messages.mirror import EndMirror
from dfs.messages.operations import RemoveDirectory, Unlink
from dfs.messages.trash import EmptyTrash
from dfs.rules.chunk import item_sets
from dfs.rules.namespace.records import key_number
from dfs.rules.namespace.tables import EXTENTS
from dfs.runtime import Env
from master.state import queries
from master.state.packs import pack_rows, storage_classes
from master.tables import SETTINGS
from tests.simulation import checks
from tests.simulation.cluster import BUCKETS_DIR, KEYS_DIR
from tests.simulation.plan import Packing
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import pace, until_clean
from tests.simulation.workloads.packs import Packs
from tests.support import sim_bucket, sim_recovery

KEY = bytes(range(32))
TIER = "cold"
CLASSES = ("first", "second")  # with the same key, so that files may move anywhere
CHANGES_PER_SECOND = 0.4
ORDER_S = 5.0  # then it goes on with the next one
DONE_S = 300.0  # for an order when all is quiet; jobs may be backing off
LOOK_S = 0.5
FREEZING = ("snapshots", "overlays")  # workloads that take their own snapshots


class Archivist:
    """See the module."""

    def __init__(self, stage: Stage, packing: Packing) -> None:
        self._stage, self._cluster, self._packing = stage, stage.cluster, packing
        self._files = Packs(stage, b"archive")
        self._classes: list[StorageClass] = []
        self.dump, self._dumped_s = b"", 0.0
        self._cluster.tiers = dict.fromkeys(packing.tier, TIER)
        if packing.key:
            self._cluster.files[f"{KEYS_DIR}/key.key"] = KEY.hex().encode()
        if packing.bucket:
            self._cluster.files[f"{BUCKETS_DIR}/outside.toml"] = sim_bucket.SETTINGS_FILE

    async def prepare(self, client: Client) -> None:
        if self._packing.bucket:
            await self._stage.world.start(sim_bucket.NODE, self._stage.outside.run)
        key = "key" * self._packing.key
        for name, (k, m) in zip(CLASSES, cycle(self._packing.codes)):
            one = StorageClass(0, name, 0, k, m, key=key)
            if self._packing.bucket and not self._classes:
                one = replace(one, k=0, m=0, bucket="outside")
            defined = await classes.define(client, one, ROOT, creates=True, force=True)
            self._classes.append(defined.storage_class)
        await classes.set_class(client, client.root_inode, self._classes[0].number, ROOT)
        await self._files.prepare(client)

    # -- beside the faults

    async def work(self, done: trio.Event, env: Env) -> None:
        config = self._cluster.client_config()
        async with (
            open_client(env, config, env.name, sync=True, hard=True, kernel_caches=True) as client,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(self._files.work, env.name, 1, client, CHANGES_PER_SECOND)
            nursery.start_soon(self._give_orders, client)
            if self._packing.dump_at_s is not None:
                nursery.start_soon(self._make_dump, self._packing.dump_at_s)
        done.set()

    async def _give_orders(self, client: Client) -> None:
        stage, chance = self._stage, self._stage.chance("archivist")
        orders = {
            "freeze": partial(self._freeze, client),
            "apply": partial(classes.apply, client, None),
            "compact": partial(classes.compact, client, [one.number for one in self._classes]),
            "change": lambda: self._define(client, self._drawn(chance)),
            "set": partial(self._set_class, client, chance),
        }
        await pace(stage, chance, 1.0)
        while stage.now_s() < stage.until_s:
            [name] = chance.choices(list(orders), (5, 1, 2, 2, 1))
            stage.world.tell("archivist:", name)
            with suppress(Failure), stage.world.clock.move_on_after(ORDER_S):
                await orders[name]()
                stage.reach[f"archivist.{name}"] += 1
            await pace(stage, chance, self._packing.orders_per_s)

    async def _freeze(self, client: Client) -> None:
        if not any(name in FREEZING for name in self._stage.plan.workloads):
            await classes.freeze(client)

    async def _set_class(self, client: Client, chance: random.Random) -> None:
        """Give a few files of any workload a class."""
        await self._cluster.until_leader()
        inodes = list(dict.fromkeys(key_number(at) for at, _ in self._tables.scan(EXTENTS)))
        for inode in chance.sample(inodes, min(len(inodes), 3)):
            await classes.set_class(client, inode, chance.choice(self._classes).number, ROOT)

    def _drawn(self, chance: random.Random) -> StorageClass:
        packing, (k, m) = self._packing, chance.choice(self._packing.codes)
        after_s = chance.choice((0, 0, 0, 3, NEVER))
        [one] = chance.choices(self._classes, (4, 1))
        one = replace(one, after_s=after_s, erase_within_s=chance.choice((0, 5)))
        if packing.bucket and chance.random() < 0.6:
            return replace(one, bucket="outside")
        tier = TIER if packing.tier and k + m <= len(packing.tier) and chance.random() < 0.6 else ""
        return replace(one, k=k, m=m, tier=tier)

    async def _define(self, client: Client, one: StorageClass) -> None:
        await classes.define(client, one, ROOT, creates=False, force=True)

    async def _make_dump(self, at_s: float) -> None:
        clock = self._stage.world.clock
        await clock.sleep(at_s)
        self._dumped_s = self._stage.now_s()
        try:
            with clock.move_on_after(ORDER_S):
                self.dump = await sim_recovery.make_dump(self._cluster)
        except* Failure, OSError:  # the leader has changed, and another one has the file
            self._stage.reach["skipped.dump"] += 1

    # -- afterwards

    async def check(self, observer: Client) -> None:
        await self._remove_snapshots(observer)
        await self._within("apply ends", partial(classes.apply, observer, None))
        await self._within("compact ends", partial(self._compact, observer))
        await self._until("packs.whole", self._unfinished)
        await self._read_anew(observer)
        if not self.dump:
            await self._delete_all(observer)

    async def recover(self) -> None:
        """All servers have stopped. Lose the masters, and go on from the dump."""
        cluster, world = self._cluster, self._stage.world
        world.tell("the dump is loaded")
        first = min(cluster.masters)
        await sim_recovery.lose_masters(cluster, *cluster.masters, disks=True)
        for n in cluster.chunkservers:
            cluster.configure(n)
            world.restart(f"chunkserver-{n}")
        await sim_recovery.load(cluster, first, self.dump)
        node = "observer" if cluster.knobs.disk_cache_bytes else "heir"  # it has cached the files
        async with cluster.client(node, sync=True) as heir:
            reported = partial(
                sim_recovery.until_reported, cluster, heir, len(cluster.chunkservers)
            )
            await self._within("the servers report", reported)
            await self._within("the recovery ends", partial(self._end_recovery, heir))
            await self._read_anew(heir, self._dumped_s)
            cluster.check_invariants()
            await heir.cluster_call(EndMirror(), may_last=True)
            await self._delete_all(heir)
        self._stage.reach["checked.recoveries"] += 1

    async def _end_recovery(self, client: Client) -> None:
        while (await sim_recovery.recovery(client, finish=True)).under_way:
            await self._stage.world.clock.sleep(LOOK_S)

    async def _read_anew(self, client: Client, before_s: float = float("inf")) -> None:
        for server in self._cluster.storing.values():
            server.metrics.packs.reader.cache.clear()
        await self._files.check(client, before_s)

    async def _remove_snapshots(self, client: Client) -> None:
        for snapshot in (await snapshots.listed(client)).snapshots:
            await snapshots.remove(client, snapshot)

    async def _compact(self, client: Client) -> None:
        await until_clean(self._stage)
        await classes.compact(client, list(storage_classes.by_number(self._tables)))

    async def _delete_all(self, client: Client) -> None:
        """The leader may have finished a snapshot late, for an order that was given up."""
        await self._remove_snapshots(client)
        await _delete_below(client, client.root_inode)
        await client.commit()
        await client.cluster_call(EmptyTrash(0, ROOT))
        await until_clean(self._stage)
        await self._until("packs.leak", self._left)
        self._stage.reach["checked.empty"] += 1

    @property
    def _tables(self):
        return self._cluster.leading().tables

    def _unfinished(self) -> str:
        """Return a pack that is not whole, or a body that the bucket lacks or should not have."""
        placing, needed = self._cluster.leadership().packs.placing, []
        for number, _ in pack_rows.after(self._tables):
            pack = pack_rows.find(self._tables, number)
            if not placing.is_whole(number):
                return f"{pack} is not whole"
            if pack.body.bucket:
                needed += [f"{pack.body.number:016x}", f"{pack.body.number:016x}.label"]
            for handle, items in pack_rows.users(self._tables, number):
                if items & ~item_sets.decode(pack.items):
                    return f"{pack} lacks items of chunk {handle:x}"
        found = [key.rpartition("/")[2] for key in self._stage.outside.objects]
        wrong = sorted({*found} - {"cluster"} ^ {*needed})
        return f"the bucket and the packs differ in {wrong}" if wrong else ""

    def _left(self) -> str:
        rows = [key for key, _ in self._tables.scan(SETTINGS, b"pack ", b"pack!")]
        if rows := [key for key in rows if not key.startswith(storage_classes.CLASSES)]:
            return f"the state has {rows}"
        if chunks := queries.counts(self._tables).chunks:
            return f"the state has {chunks} chunks"
        for n in self._cluster.chunkservers:
            if handles := self._cluster.replicas(n):
                return f"chunkserver {n} has {sorted(map(hex, handles))}"
        return self._unfinished()

    async def _until(self, rule: str, wrong: Callable[[], str]) -> None:
        until_s = self._stage.now_s() + checks.REDUNDANT_S
        while text := wrong():
            if self._stage.now_s() > until_s:
                self._stage.broken(rule, text)
            await self._stage.world.clock.sleep(LOOK_S)

    async def _within(self, what: str, order: Callable[[], Awaitable[object]]) -> None:
        """Repeat an order until it succeeds."""
        why = "it goes on"
        with self._stage.world.clock.move_on_after(DONE_S):
            while True:
                try:
                    await order()
                    return
                except Failure as failure:
                    why = failure.message
                await self._stage.world.clock.sleep(LOOK_S)
        self._stage.broken("packs.liveness", f"not within {DONE_S:g} s: {what}: {why}")


async def _delete_below(client: Client, directory: int) -> None:
    while True:
        entries = (await client.read_directory(directory, 0, 1000)).entries
        if not (entries := [entry for entry in entries if entry.name not in (b".", b"..")]):
            return
        for entry in entries:
            if stat.S_ISDIR(entry.attributes.mode):
                await _delete_below(client, entry.attributes.inode)
                await client.perform(RemoveDirectory(directory, entry.name, ROOT))
            else:
                await client.perform(Unlink(directory, entry.name, ROOT))
