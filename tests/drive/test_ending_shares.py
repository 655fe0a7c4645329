"""A share that ends in the midst of a sync, at each of the gateway's lookups in turn."""

from collections.abc import AsyncIterator
from itertools import count

import pytest
import trio

from dfs.gateway.common.rights import Finder
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes
from tests.drive.devices import Device, Drives, with_drives
from tests.gateway.web.site import ANN, BOB
from tests.marks import always
from tests.simulation.taps import Taps


class Share:
    """A folder of Ann's that Bob syncs. He loses it by the share's end, or by a chmod above it."""

    bob: Device

    def __init__(self, drives: Drives, name: str, how: str) -> None:
        self._drives, self._how, self.path = drives, how, f"/ann/{name}"

    async def begin(self) -> None:
        self._ann = await self._drives.site.user(ANN)
        self.top = int(await self._drives.site.folder(ANN, self.path))
        await self._give()
        self.bob = await self._drives.device(account=BOB, top=self.top)
        self.bob.is_share = True

    async def _give(self) -> None:
        terms = {"users": ["bob"], "permission": "edit"}
        (made,) = (await self._ann.good("POST", f"files/{self.top}/share", terms))["shares"]
        self._route = f"shares/{made['share_id']}"

    async def allow(self, isallowed: bool) -> None:
        if self._how == "chmod":
            mount = self._drives.site.mount
            await mount.perform(SetAttributes(self._drives.home, ROOT, mode=0o700 * isallowed))
            await mount.commit()
        elif isallowed:
            await self._give()
        else:
            await self.end()

    async def end(self) -> None:
        await self._ann.good("DELETE", self._route)

    async def sync_and_lose(self, moment: int) -> bool:
        """Bob loses the folder before that lookup. Returns False if the sync has fewer."""
        lookups = count()

        async def by_id(original, finder: Finder, inode: int):
            if next(lookups) == moment:
                await self.allow(False)
            return await original(finder, inode)

        with Taps() as taps:
            taps.around(Finder, "by_id", by_id)
            await self.bob.run(once=True)
        if was_lost := next(lookups) > moment:
            await self.allow(True)
        return was_lost

    async def tree(self) -> dict[bytes, bytes | None]:
        return await self._drives.tree(self.top)


async def at_each_moment(drives: Drives, how: str, prepare) -> AsyncIterator[Share]:
    """Yield shares that were lost during their sync, and have returned."""
    for moment in count():
        await (share := Share(drives, f"share{moment}", how)).begin()
        await prepare(share)
        if not await share.sync_and_lose(moment):
            assert moment > 3
            return
        yield share
        await share.end()  # or each further request would have to look at it


each_way = pytest.mark.parametrize("how", always(["end", "chmod"], "end"))


@each_way
def test_what_was_just_uploaded_is_not_taken_for_removed(tmp_path, how) -> None:
    async def prepare(share: Share) -> None:
        await share.bob.sync()
        share.bob.place("empty/")
        share.bob.write("new", b"Bob's")

    async def work(drives: Drives) -> None:
        async for share in at_each_moment(drives, how, prepare):
            assert share.bob.folder.tree() == {b"empty": None, b"new": b"Bob's"}
            await share.bob.sync()
            assert await share.tree() == {b"empty": None, b"new": b"Bob's"}

    with_drives(tmp_path, work)


@each_way
def test_an_edit_is_not_downloaded_again_and_again(tmp_path, how) -> None:
    async def prepare(share: Share) -> None:
        share.bob.write("f", b"old")
        await share.bob.sync()
        share.bob.write("f", b"edited")

    async def work(drives: Drives) -> None:
        async for share in at_each_moment(drives, how, prepare):
            with drives.clock.fail_after(5):
                await share.bob.sync()
            assert share.bob.folder.tree() == await share.tree() == {b"f": b"edited"}
            assert "/sync/fetch" not in share.bob.link.routes

    with_drives(tmp_path, work)


@each_way
def test_the_owners_new_folder_arrives_once_the_share_is_back(tmp_path, how) -> None:
    async def work(drives: Drives) -> None:
        async def prepare(share: Share) -> None:
            await share.bob.sync()
            await drives.site.folder(ANN, f"{share.path}/new")
            await drives.site.put(ANN, f"{share.path}/new/f", b"Ann's")
            await drives.site.mount.commit()

        async for share in at_each_moment(drives, how, prepare):
            await share.bob.sync()
            assert share.bob.files() == {"new/f": b"Ann's"}

    with_drives(tmp_path, work)


@each_way
def test_an_excluded_file_that_was_renamed_and_saved_stays_excluded(tmp_path, how) -> None:
    async def work(drives: Drives) -> None:
        async def prepare(share: Share) -> None:
            mount, ann = drives.site.mount, await drives.site.user(ANN)
            folder = int(await drives.site.folder(ANN, f"{share.path}/in"))
            await drives.site.put(ANN, f"{share.path}/in/film", b"long")
            await mount.commit()
            share.bob.excluded = [b"in/film"]
            await share.bob.sync()
            await mount.perform(Rename(folder, b"film", folder, b"cut", 0, ROOT))
            await mount.commit()
            assert (await ann.ask("PUT", f"content{share.path}/in/cut", b"short")).status == 200

        async for share in at_each_moment(drives, how, prepare):
            await share.bob.sync()
            assert share.bob.files() == {}

    with_drives(tmp_path, work)


def test_a_delta_that_waits_while_the_share_is_away_skips_nothing(tmp_path) -> None:
    async def work(drives: Drives) -> None:
        await (share := Share(drives, "share", "end")).begin()
        bob, route = await drives.site.user(BOB), f"sync/delta?under={share.top}"
        cursor = (await bob.good("GET", route))["next_cursor"]

        async def change_meanwhile() -> None:
            await drives.clock.sleep(1)
            await share.allow(False)
            await drives.site.put(ANN, f"{share.path}/f", b"Ann's")
            await drives.site.mount.commit()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(change_meanwhile)
            waited = await bob.good("GET", f"{route}&cursor={cursor}&wait=5")
        assert waited["changes"] == []
        await share.allow(True)
        later = await bob.good("GET", f"{route}&cursor={waited['next_cursor']}&wait=1")
        assert [change["file_name"] for change in later["changes"]] == ["f"]

    with_drives(tmp_path, work)
