"""Storage classes through the web gateway: the class of uploads, and reads as use."""

import io
from pathlib import Path

from PIL import Image

from dfs.client import classes
from dfs.messages.classes import Returns, StorageClass
from dfs.messages.common import ROOT
from tests.files.access_methods import stat
from tests.gateway.web.site import ANN, Site, on_site
from tests.support.web_files import as_volume, id_at, names_in
from tests.support.web_uploads import INITIATE, new


async def create(site: Site, name: str, **fields) -> int:
    one = StorageClass(0, name, 86_400, **fields)
    return (await classes.define(site.mount, one, ROOT, creates=True)).storage_class.number


def test_the_hidden_file_of_an_upload_has_the_class_of_the_file_it_replaces(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, cold = await site.user(ANN), await create(site, "cold")
        await classes.set_class(site.mount, int(await site.put(ANN, "/ann/a")), cold, ROOT)
        home = await id_at(ann, "/ann")
        await ann.good("POST", INITIATE, new(home, 3, on_conflict="replace"))
        found = [await site.mount.lookup(int(home), name) for name in await names_in(site, home)]
        assert [one.storage_class for one in found] == [cold, cold]

    on_site(tmp_path, work)


def test_files_that_are_downloaded_are_not_idle(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, cold = await site.user(ANN), await create(site, "cold")
        warm = await create(site, "warm", then=cold, idle_s=12)
        await classes.set_class(site.mount, int(await id_at(ann, "/ann")), warm, ROOT)
        files = [int(await site.put(ANN, f"/ann/{name}", b"data")) for name in ("idle", "read")]
        for _ in range(6):
            assert (await ann.ask("GET", "content/ann/read")).data == b"data"
            await site.scene.clock.sleep(3)
        assert [(await site.mount.attributes(one)).storage_class for one in files] == [cold, warm]

    on_site(tmp_path, work)


def test_a_move_into_another_volume_keeps_the_classes(tmp_path):
    async def work(site):
        ann, cold = await site.user(ANN), await create(site, "cold")
        await as_volume(site, "/ann/q")
        folder = await site.folder(ANN, "/ann/d")
        await site.put(ANN, "/ann/d/plain")
        for id in (await site.put(ANN, "/ann/d/cold"), folder):
            await classes.set_class(site.mount, int(id), cold, ROOT)
        await ann.good("MOVE", "/dav/d", destination="/dav/q/d")
        moved = [await stat(site, f"/ann/q/{path}") for path in ("d", "d/cold", "d/plain")]
        assert [one.storage_class for one in moved] == [cold, cold, 0]

    on_site(tmp_path, work, masters=1)


def test_a_save_returns_a_cold_file_and_a_copying_move_keeps_its_home(tmp_path):
    async def work(site):
        ann, cold = await site.user(ANN), await create(site, "cold")
        warm = await create(site, "warm", then=cold, idle_s=86_400, returns=Returns())
        await as_volume(site, "/ann/q")
        for name in ("saved", "moved", "draft.tmp"):
            inode = int(await site.put(ANN, f"/ann/{name}"))
            await classes.set_class(site.mount, inode, cold, ROOT, home_class=warm)
        await ann.good("PUT", "/dav/saved", b"new")
        assert (await stat(site, "/ann/saved")).storage_class == warm
        await ann.good("MOVE", "/dav/moved", destination="/dav/q/moved")
        moved = await stat(site, "/ann/q/moved")
        assert (moved.storage_class, await classes.home_of(site.mount, moved)) == (cold, warm)
        await classes.set_class(site.mount, (await stat(site, "/ann/saved")).inode, cold, ROOT)
        await ann.good("MOVE", "/dav/draft.tmp", destination="/dav/saved")
        assert await classes.home_of(site.mount, await stat(site, "/ann/saved")) is None

    on_site(tmp_path, work, masters=1)


def test_a_thumbnail_returns_no_picture(tmp_path):
    async def work(site):
        ann, cold, picture = await site.user(ANN), await create(site, "cold"), io.BytesIO()
        Image.new("RGB", (8, 8)).save(picture, "PNG")
        files = [int(await site.put(ANN, f"/ann/{n}.png", picture.getvalue())) for n in "ab"]
        warm = await create(site, "warm", then=cold, idle_s=20, returns=Returns(has_guard=False))
        for inode in files:
            await classes.set_class(site.mount, inode, cold, ROOT, home_class=warm)
        await site.scene.clock.sleep(2)  # until the gateway reports use
        for target in (f"files/{files[0]}/thumbnail", "content/ann/b.png"):
            assert (await ann.ask("GET", target)).status == 200
        await site.scene.clock.sleep(8)
        assert [(await site.mount.attributes(one)).storage_class for one in files] == [cold, warm]

    on_site(tmp_path, work, masters=1)
