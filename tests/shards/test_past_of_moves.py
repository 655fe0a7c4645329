"""A move that copies leaves no open past behind: that follows the copy, or is only its owner's."""

from contextlib import suppress
from itertools import product

import pytest

from dfs.client import classes, snapshots
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.library.access import Access
from dfs.library.cluster import ClusterBackend
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.names import GetNames
from dfs.messages.operations import RemoveDirectory, Rename, SetAttributes, Unlink
from dfs.messages.trash import ListLost, ShowLost
from master.state.files import name_index
from master.state.trash import fates, records
from master.tables import SETTINGS
from tests.access import steps
from tests.access.world import KEPT_AFTER_S
from tests.gateway.web.site import ANN, BOB, Site
from tests.shards.gateways import site_on, volume_of
from tests.shards.rig import play
from tests.support.sim_packs import KEYS_DIR
from tests.support.web_jobs import Jobs
from tests.volumes.rig import outcome

TARGETS = "/volume", "/shard", "/key"


class Mover:
    """Ann's files in /from, which Bob may read. It is the `rig` of `tests.access.steps`."""

    def __init__(self, rig, site):
        self.rig, self.site, self.client, self.inodes = rig, site, site.mount, {}
        self.tables, self.tree = rig.home.leading().tables, Tree(self.client, ROOT)
        self.jobs = Jobs(site)
        client, caller = self.client, ANN.credentials
        self.library = ClusterBackend(
            Access(client.env, client, Tree(client, caller), caller, 0o022, client.shared.config)
        )

    async def begin(self):
        await volume_of(self.rig, ANN, "/volume", 0)
        await volume_of(self.rig, ANN, "/shard", 1)
        for server in self.rig.home.chunkservers:
            disk = self.rig.world.env(f"chunkserver-{server}").disk
            disk.make_directory(KEYS_DIR)
            disk.write_file(f"{KEYS_DIR}/k.key", b"ab" * 32 + b"\n")
        secret = StorageClass(0, "secret", 86_400, key="k")
        made = await classes.define(self.rig.client, secret, ROOT, creates=True)
        folder = int(await self.site.folder(ANN, "/key"))
        await classes.set_class(self.client, folder, made.storage_class.number, ROOT)
        await self.site.folder(ANN, "/from")

    async def make(self, top, *, is_tree):
        """Return the path of the file."""
        for folder in (top, f"{top}/d") if is_tree else ():
            await self.site.folder(ANN, folder)
        path = f"{top}/d/f" if is_tree else top
        self.inodes[path] = int(await self.site.put(ANN, path, b"secret"))
        return path

    async def take_snapshot(self):
        await self.rig.clock.sleep(KEPT_AFTER_S)
        await snapshots.create(self.client, b"then")

    async def find(self, path):
        return await self.tree.find(path.encode())

    async def chmod(self, path, mode):
        await self.client.perform(SetAttributes((await self.find(path)).inode, ROOT, mode=mode))

    async def move(self, old, new, caller=ROOT):
        old, new = [await self.tree.place(one.encode()) for one in (old, new)]
        await self.client.perform(Rename(old.parent, old.name, new.parent, new.name, 0, caller))

    async def remove(self, kind, path):
        place = await self.tree.place(path.encode())
        await self.client.perform(kind(place.parent, place.name, ANN.credentials))

    async def be_refused(self, old, new):
        assert await outcome(self.move(old, new, ANN.credentials)) == "EXDEV"

    async def by_mv(self, old, new, is_tree):
        await self.be_refused(old, new)
        await self.make(new, is_tree=is_tree)
        await self.remove(Unlink, f"{old}/d/f" if is_tree else old)
        for folder in (f"{old}/d", old) if is_tree else ():
            await self.remove(RemoveDirectory, folder)

    async def by_library(self, old, new, _):
        assert (
            await outcome(self.library.rename(old.encode(), new.encode(), replace=False)) == "EXDEV"
        )
        await self.library.move_by_copy(old.encode(), new.encode(), replace=False)

    async def by_browser(self, old, new, _):
        source, target = await self.find(old), await self.find(new.rpartition("/")[0])
        ann = await self.site.user(ANN, directory=1)
        assert await self.jobs.codes(ann, "move", str(source.inode), to=str(target.inode)) == []

    async def shown(self, account, path):
        """Return whether the snapshot shows the file's first inode, and whether the trash does."""
        await self.client.commit()
        in_trash = False
        for at in records.records_of(self.tables, self.inodes[path], 16):
            holder, name, caller = int.from_bytes(at[:8]), at[8:-9], account.credentials
            with suppress(Failure):
                await self.client.cluster_call(ListLost(holder, caller))
                await self.client.cluster_call(ShowLost(holder, name, records.id_of(at), caller))
                in_trash = True
        return await steps.reads(self, account, f"/.snapshots/then{path}"), in_trash


def with_mover(tmp_path, scene, *, has_gateway=False):
    async def scenario(rig):
        site = await site_on(rig) if has_gateway else Site(None, [], await rig.mount())
        mover = Mover(rig, site)
        await mover.begin()
        if has_gateway:
            await mover.client.cluster_call(GetNames(mover.client.root_inode))
        await scene(mover)
        assert name_index.is_whole(mover.tables) == has_gateway

    play(tmp_path, scenario, chunkservers=1)


@pytest.mark.parametrize(
    ("way", "has_gateway"), [("mv", False), ("mv", True), ("library", False), ("browser", True)]
)
def test_closing_a_moved_file_closes_the_past_of_its_original(tmp_path, way, has_gateway):
    async def scene(mover):
        cases = list(product(TARGETS, (False, True), (False, True)))
        paths = [await mover.make(f"/from/{at}", is_tree=case[1]) for at, case in enumerate(cases)]
        await mover.take_snapshot()
        wrong = []
        for at, ((target, is_tree, is_saved), path) in enumerate(zip(cases, paths, strict=True)):
            if is_saved:
                await steps.like_sed(mover, path, b"secret")
            await getattr(mover, f"by_{way}")(f"/from/{at}", f"{target}/{at}", is_tree)
            is_followed = target != "/shard" and (has_gateway or not is_tree)
            before = await mover.shown(BOB, path)
            await mover.chmod(path.replace("/from", target), 0o600)
            found = before, await mover.shown(BOB, path), await mover.shown(ANN, path)
            if found != ((is_followed, is_followed), (False, False), (True, True)):
                wrong.append((cases[at], found))
        assert not wrong, "\n".join(map(str, wrong))

        for path in paths[0], paths[4]:
            await mover.library.restore(path.encode(), None)
            assert (await mover.find(path)).mode & 0o777 == 0o644
            await steps.like_sed(mover, path, b"secret")
        assert await mover.shown(BOB, paths[4]) == (True, True)

    with_mover(tmp_path, scene, has_gateway=has_gateway)


@pytest.mark.parametrize("target", ["/volume", "/shard"])
def test_closing_a_moved_folder_closes_what_it_had_lost_before(tmp_path, target):
    async def scene(mover):
        await mover.make("/from/t", is_tree=True)
        lost = await mover.make("/from/t/lost", is_tree=False)
        await mover.take_snapshot()
        await mover.remove(Unlink, lost)
        await mover.by_mv("/from/t", f"{target}/t", True)
        assert await mover.shown(BOB, lost) == (target == "/volume",) * 2
        await mover.chmod(f"{target}/t", 0o700)
        assert await mover.shown(BOB, lost) == (False, False)
        assert await mover.shown(ANN, lost) == (True, True)
        await mover.library.restore(b"/from/t", None)
        assert await steps.reads(mover, BOB, "/from/t/d/f")

        await TrashCan(mover.client, ROOT).empty(None)
        await mover.library.remove_snapshot(b"then")
        await mover.rig.clock.sleep(KEPT_AFTER_S)
        assert not any(mover.tables.scan(SETTINGS, fates.FATES, fates.WAITING + b"\xff"))

    with_mover(tmp_path, scene)


def test_a_refused_rename_closes_nothing(tmp_path):
    async def scene(mover):
        kept, removed = [await mover.make(f"/from/{name}", is_tree=True) for name in "ab"]
        await mover.take_snapshot()
        await mover.be_refused("/from/a", "/shard/a")
        await steps.like_sed(mover, kept, b"later")
        await mover.be_refused("/from/b", "/volume/b")
        await mover.remove(Unlink, removed)  # this shard sees that there is no copy
        assert await mover.shown(BOB, kept) == await mover.shown(BOB, removed) == (True, True)

    with_mover(tmp_path, scene)
