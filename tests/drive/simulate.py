"""Three devices, a mount and S3 change one folder, while processes die and links and disks fail.

    python -m tests.drive.simulate [--seed S] [--seeds N] [--jobs N] [--story] [--shares]
                                   [--encrypted]

Each wanted line (`tests.drive.users`) has to survive outside of the trashes, and no file is ever
torn. In the end all devices have what the cluster has. In one seed of three only one user writes.
Then the result is exactly their tree.

At rest a device says "synced" exactly if it has what the cluster has. Its status names each of its
paths that differs, and each conflict copy.
"""

import argparse
import gc
import logging
import math
import os
import sys
import tempfile
import traceback
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import chain, groupby
from pathlib import Path
from random import Random

import msgspec
import trio

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from dfs.remote.drive import engine, local_steps, mass_removals, merging, tables, trash
from dfs.remote.sync_protocol import messages
from tests.client.doors import Doors
from tests.drive.devices import Device, Drives, MortalGateway, reasons, with_drives
from tests.drive.fake_folder import FLAVOURS, Inode
from tests.drive.users import HELD_S, DeviceUser, Edits, MountUser, S3User, lines_of
from tests.simulation.taps import Taps
from tests.simulation.world.world import World
from tests.support import sim_recovery

NAMES = b"a", b"b", b"c.txt", b"d.txt"
# For how long users work. Short runs end before later edits can replace what a fault has lost.
SECONDS = 1.0, 1.0, 1.5, 2.0, 2.0, 5.0
DEVICES = 3
SEEDS_PER_START = 25  # consecutive seeds begin with the same empty cluster
# Each seed has one of these, besides lost messages, killed clients, power cuts and full disks.
KINDS = ("", "", "large", "case", "hidden", "gateway", "laptop", "masters")


class Run:
    """One seed."""

    def __init__(self, drives: Drives, seed: int, story: bool, taps: Taps) -> None:
        self.drives, self.clock, self.random = drives, drives.clock, Random(seed)
        self.kind, self.is_told = KINDS[seed % len(KINDS)], story
        self.lone = self.random.choice((None, None, self.random.randrange(DEVICES + 2)))
        self.lone = None if self.kind in ("laptop", "masters") else self.lone
        self.rate = self.random.choice((0.002, 0.01, 0.03))  # of events, for each system call
        self.seconds = self.random.choice(SECONDS)
        names = (*NAMES, b"A") if self.kind == "case" else NAMES
        self.edits = Edits(self.random, self.tell, names, self.kind == "large")
        self.users: list[DeviceUser] = []
        self.devices = drives.devices
        self.is_stopped = False  # no client may start
        taps.replace(local_steps, "merged", self.merged)

    def tell(self, *words: object) -> None:
        if self.is_told:
            print(f"{self.clock.monotonic():8.3f}", *words)

    def merged(self, *texts: bytes) -> bytes | None:
        text = merging.merged(*texts)
        return text and self.edits.written(text)

    def on_request(self, route: str, body: bytes) -> None:
        if route == "/sync/batch":
            for change in msgspec.msgpack.decode(body, type=messages.Batch).changes:
                data = self.drives.plain(getattr(change, "data", b""))
                self.tell("  sends", repr(change)[:60], lines_of(data))
                self.edits.must_be_whole(data)

    # -- faults

    def may_write(self, user: DeviceUser) -> bool:
        return self.edits.is_on and self.lone in (None, self.users.index(user))

    def meanwhile(self, user: DeviceUser) -> None:
        if not self.edits.is_on or self.random.random() > self.rate:
            return
        device, what = user.device, self.random.random()
        if what < 0.6 and self.may_write(user):
            user.act_now()
        elif 0.6 < what < 0.7:
            device.folder.commit_names()
        elif 0.7 < what < 0.9:
            self.tell(device.name, "is killed", "with its power" * (what < 0.8))
            if what < 0.8:
                self.edits.replaced(user.at_risk())
            device.kill(power=what < 0.8)
        elif what > 0.95:
            device.folder.is_full = not device.folder.is_full

    def at_risk(self, user: DeviceUser, inode: Inode) -> None:
        if self.may_write(user) and self.random.random() < 3 * self.rate:
            user.write_to(inode)

    def fate(self, route: str) -> tuple[float, str]:
        what = self.random.random() / self.rate if self.edits.is_on else 100
        delay_s = self.random.random() * (0.5 if what < 8 else 0.004)
        lost = "request" if what < 2 else "answer" if what < 6 else ""
        if lost:
            self.tell("lost:", lost, route)
        return delay_s, lost

    async def pass_part(self, part: float) -> None:
        await self.clock.sleep(self.random.random() * part * self.seconds)

    async def hide(self) -> None:
        """A disk is unmounted for a while, or a directory unreadable."""
        for _ in range(4):
            await self.pass_part(0.1)
            device = self.random.choice(self.devices)
            folder, found = device.folder, device.folder.visible()
            inode = self.random.choice([None, *(i for _, _, i in found if i.kind == "folder")])
            for is_hidden in (True, False):
                self.tell(device.name, "hides" if is_hidden else "shows", inode and inode.number)
                folder.is_mounted = inode is not None or not is_hidden
                folder.unreadable = inode if is_hidden else None
                if inode is not None:
                    folder.touched(inode)
                await self.pass_part(0.25 * is_hidden)

    async def kill_gateway(self, gateway: MortalGateway) -> None:
        await self.pass_part(0.7)
        before = sum(device.link.routes.count("/sync/batch") for device in self.devices)
        with self.clock.move_on_after(1.0):
            while sum(d.link.routes.count("/sync/batch") for d in self.devices) == before:
                await self.clock.sleep(0.004)
            await self.clock.sleep(self.random.random() * 0.008)
        self.tell("the gateway is killed")
        gateway.restart()

    async def restore_laptop(self) -> None:
        device = self.random.choice(self.devices)
        await self.pass_part(0.5)
        device.kill()
        image, database = device.folder.image(), device.database.serialize()
        await self.pass_part(0.5)
        device.kill()
        self.tell(device.name, "is restored")
        self.edits.replaced(b"".join(one.data for _, _, one in device.folder.top.walk()))
        device.folder.restore(image, keeps_inodes=self.random.random() < 0.5)
        device.database.deserialize(database)

    async def restore_masters(self, dump: bytes) -> None:
        """What no device has is lost."""
        cluster, self.is_stopped = self.drives.site.scene.cluster, True
        for device in self.devices:
            device.kill()
        await sim_recovery.lose_masters(cluster, 1, disks=True)
        kept = {
            n for d in self.devices for data in d.folder.tree().values() for n in lines_of(data)
        }
        self.tell("the masters are restored")
        self.edits.replaced(b"".join(line for line in self.edits.wanted if line not in kept))
        await sim_recovery.load(cluster, 1, dump)
        async with cluster.client("heir") as heir:
            await sim_recovery.until_reported(cluster, heir, len(cluster.storing))
            await sim_recovery.recovery(heir, finish=True)
        self.is_stopped = False

    # -- the whole

    async def keep_running(self, device: Device) -> None:
        while True:
            if not self.is_stopped:
                await device.run(once=False)
            await self.clock.sleep(self.random.random() * 0.3)

    async def new_device(self) -> Device:
        return await self.drives.device(self.random.choice(list(FLAVOURS)))

    async def add_device(self, gateway: MortalGateway | None) -> None:
        random, device = self.random, await self.new_device()
        self.users.append(
            user := DeviceUser(self.edits, self.drives, device, self.lone is not None)
        )
        device.link.fate, device.link.on_request = self.fate, self.on_request
        device.link.has_watch = len(self.devices) != 3
        device.link.user.gateway = gateway or device.link.user.gateway
        device.meanwhile = partial(self.meanwhile, user)
        device.folder.at_risk = partial(self.at_risk, user)
        device.loses_event = lambda: self.edits.is_on and random.random() < self.rate

    async def use(self, users, seconds: float) -> None:
        until_s = self.clock.monotonic() + seconds
        while self.clock.monotonic() < until_s:
            await self.clock.sleep(self.random.choice((0.0, 0.05, 0.5)) * self.random.random())
            with suppress(Failure):
                await (self.random.choice(users) if self.lone is None else users[self.lone]).act()

    async def play(self) -> None:
        gateway = MortalGateway(self.drives.site, "web-3") if self.kind == "gateway" else None
        for _ in range(DEVICES):
            await self.add_device(gateway)
        users = [*self.users, MountUser(self.edits, self.drives), S3User(self.edits, self.drives)]
        await users[-1].begin()
        self.tell(self.kind, self.lone, self.rate, [one.folder.flavour for one in self.devices])
        faults = {
            "hidden": self.hide,
            "gateway": partial(self.kill_gateway, gateway),
            "laptop": self.restore_laptop,
        }
        async with trio.open_nursery() as clients:
            for device in self.devices:
                clients.start_soon(self.keep_running, device)
            async with trio.open_nursery() as nursery:
                if self.kind in faults:
                    nursery.start_soon(faults[self.kind])
                await self.use(users, self.seconds * (0.3 if self.kind == "masters" else 1))
            if self.kind == "masters":
                dump = await sim_recovery.make_dump(self.drives.site.scene.cluster)
                await self.use(users, self.seconds * 0.5 * self.random.random())
                await self.restore_masters(dump)
                await self.use(self.users, self.seconds * 0.4)
            self.edits.is_on, written = False, None
            if self.lone is not None and self.lone < DEVICES:
                written = self.devices[self.lone].folder.tree()
            elif self.lone is not None:
                written = await self.drives.tree()
            await self.settle(written)
            clients.cancel_scope.cancel()

    async def settle(self, written) -> None:
        for device in self.devices:
            device.folder.is_full = False
        await self.clock.sleep(trash.AGAIN_NS / 1e9)
        await self.until_calm(("synced", "incomplete") if self.kind == "case" else ("synced",))
        if written is not None:
            tree = await self.drives.tree()
            files = [{p: d for p, d in one.items() if d is not None} for one in (tree, written)]
            assert not any(b"conflict" in path for path in tree), f"conflict: {_short(tree)}"
            assert files[0] == files[1], f"not the lone writer's: {[*map(_short, files)]}"
        if self.kind == "hidden":
            await self.refuse_for_a_while()
        while self.kind == "case" and await self.rename_capitals():
            await self.until_calm(("synced", "incomplete"))
        tree = await self.drives.tree()
        for device in self.devices:
            own = device.folder.tree()
            assert own == tree, f"unequal: {device.name} {_short(own)} {_short(tree)}"
        for data in filter(None, tree.values()):
            self.edits.must_be_whole(data)
        kept = {line for data in tree.values() for line in lines_of(data)}
        assert not (lost := [n for n in self.edits.wanted if n not in kept]), f"lost: {lost}"

    async def rename_capitals(self) -> bool:
        """Remove the collisions of names, as `dfs drive status` asks a user to."""
        mount, entries = self.drives.site.mount, await self.drives.entries()
        found = [(p.rpartition(b"/")[2], folder, one.inode) for p, folder, one in entries]
        found = [one for one in found if one[0].startswith(b"A")]
        for name, folder, inode in found:
            self.tell("renamed:", folder, name)
            old, new = map(self.drives.stored_path, (name, b"%d" % inode))
            await mount.perform(Rename(folder, old, folder, new, 0, ROOT))
        await mount.commit()
        return bool(found)

    async def until_calm(self, phases: tuple[str, ...]) -> None:
        for device in self.devices:
            while device.engine is None:
                await self.clock.sleep(0.1)
            device.engine.check_all()  # as every ten minutes
        calm, until_s = 0, self.clock.monotonic() + 60
        while calm < 7 and self.clock.monotonic() < until_s:
            await self.clock.sleep(0.1)
            is_calm = all(one.engine and one.engine.phase in phases for one in self.devices)
            calm = calm + 1 if is_calm else 0
        assert calm, f"no end: {[one.engine and one.engine.status() for one in self.devices]}"
        tree = await self.drives.tree()
        for device in self.devices:
            _must_tell_the_truth(device, tree)

    async def refuse_for_a_while(self) -> None:
        """A proxy refuses a device's larger edits."""
        device = self.random.choice(self.devices)
        device.link.body_max_bytes = 2000
        device.write("refused", self.edits.written(bytes(3000)))
        await self.until_calm(("synced", "incomplete"))
        assert "proxy" in reasons(device.engine.status())["refused"]
        device.link.body_max_bytes = math.inf
        await self.until_calm(("synced",))


def _must_tell_the_truth(device: Device, tree: dict[bytes, bytes | None]) -> None:
    status, own = device.engine.status(), device.folder.tree()
    different = {path for path, _ in own.items() ^ tree.items()}
    assert (status.phase == "synced") == (not different), f"untrue: {status} {different}"
    named = tuple(one.path + b"/" for one in status.unsynced)
    unnamed = [path for path in different & own.keys() if not (path + b"/").startswith(named)]
    unnamed = [path for path in unnamed if not any(n.startswith(path + b"/") for n in named)]
    assert not unnamed, f"unnamed: {device.name} {unnamed} {status}"
    copies = sorted(path for path in own if b"(conflict" in path.rpartition(b"/")[2])
    assert status.conflicts == copies, f"conflicts: {status} {copies}"


def _short(tree):
    return {path: data and lines_of(data) for path, data in sorted(tree.items())}


async def _play(drives: Drives, seed: int, story: bool = False, kind: type[Run] = Run) -> None:
    with Taps() as taps:
        taps.replace(trash, "AGAIN_NS", int(1.2e9 * HELD_S))
        taps.replace(mass_removals, "FILES_MIN", 999)
        if seed % 3 == 1:  # a few files then take the paths of thousands
            taps.replace(tables, "CACHED_MAX", 6)
            taps.replace(tables, "_WHOLE_UP_TO", {1: 3, 2: 8})
            taps.replace(engine, "BACKLOG_STEPS", 1)
        await kind(drives, seed, story, taps).play()


def _on_cluster_of(seed: int, work) -> None:
    with Taps() as taps, tempfile.TemporaryDirectory() as directory:
        taps.replace(World, "trace", lambda *_: None)  # nobody compares these traces
        taps.replace(Doors, "attach", lambda *_: None)  # or orders their faults
        with_drives(Path(directory), work, chunkservers=3, seed=seed // SEEDS_PER_START)


def run(seed: int, story: bool = False, kind: type[Run] = Run) -> str:
    """Return what was wrong, or ""."""
    try:
        _on_cluster_of(seed, partial(_play, seed=seed, story=story, kind=kind))
    except Exception as error:  # noqa: BLE001 -- whatever it is, it belongs to this seed
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        if isinstance(error, AssertionError) and error.args:
            return str(error)
        return "".join(traceback.format_exception(error, limit=-4))
    return ""


def run_forked(seeds: list[int], kind: type[Run] = Run) -> list[str]:
    """Like `run` for seeds with the same start. The cluster starts once, and is forked for each.

    The first seed is not forked, so that the others inherit its warm caches.
    """
    first, failed = run(seeds[0], kind=kind), []

    async def fork_each(drives: Drives) -> None:
        for seed in seeds[1:]:
            if not (child := os.fork()):
                try:
                    gc.disable()
                    await _play(drives, seed, kind=kind)
                    await drives.clock.sleep(0.001)  # raises if a node has failed
                    os._exit(0)
                finally:
                    os._exit(1)
            if os.waitpid(child, 0)[1]:  # noqa: ASYNC222 -- this world has to stand still
                failed.append(seed)

    _on_cluster_of(seeds[0], fork_each)
    return [
        first,
        *((run(s, kind=kind) or "only when forked") if s in failed else "" for s in seeds[1:]),
    ]


def main() -> int:
    from tests.drive.encrypted_run import EncryptedRun, EncryptedSharedRun
    from tests.drive.shared_run import SharedRun

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes")
    parser.add_argument("--story", action="store_true", help="tell what users and faults do")
    parser.add_argument("--shares", action="store_true", help="see tests.drive.shared_run")
    parser.add_argument("--encrypted", action="store_true", help="see tests.drive.encrypted_run")
    arguments, failed = parser.parse_args(), 0
    kind = SharedRun if arguments.shares else Run
    if arguments.encrypted:
        kind = EncryptedSharedRun if arguments.shares else EncryptedRun
    logging.basicConfig(level=logging.ERROR if arguments.story else logging.CRITICAL)
    seeds = range(arguments.seed, arguments.seed + arguments.seeds)
    groups = [list(group) for _, group in groupby(seeds, lambda seed: seed // SEEDS_PER_START)]
    gc.freeze()
    with ProcessPoolExecutor(min(arguments.jobs, len(groups))) as pool:
        if arguments.story:
            results = (run(seed, story=True, kind=kind) for seed in seeds)
        else:
            results = chain.from_iterable(pool.map(partial(run_forked, kind=kind), groups))
        for seed, wrong in zip(seeds, results, strict=True):
            failed += bool(wrong)
            if wrong or seed % 100 == 99:
                print(f"seed {seed}", f"FAILED: {wrong}" if wrong else "ok", flush=True)
    print(f"{len(seeds) - failed} of {len(seeds)} seeds passed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
