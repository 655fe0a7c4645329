"""Which file takes over a share without an identity, having got the name of the shared file."""

from pathlib import Path

import pytest

from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes, SetXattr, Unlink
from dfs.messages.trash import EmptyTrash, SetKeep
from dfs.rules.namespace import acls
from tests.gateway.web.site import ANN, BOB, EVE, Site, User, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_files import TEAM, acl
from tests.support.web_shares import share, store_no_identities


@pytest.fixture(autouse=True)
def without_identities(monkeypatch):
    store_no_identities(monkeypatch)


async def lent(user: User) -> dict[str, bytes]:
    """The files that are lent to the user, with their contents."""
    files = [one["file"] for one in (await user.good("GET", "shares"))["received"]]
    return {
        file["file_name"]: (await user.ask("GET", f"files/{file['file_id']}/download")).data
        for file in files
    }


async def rename(site: Site, folder: str, old: str, new: str) -> None:
    await site.mount.perform(Rename(int(folder), old.encode(), int(folder), new.encode(), 0, ROOT))


async def remove(site: Site, folder: str, name: str) -> None:
    await site.mount.perform(Unlink(int(folder), name.encode(), ROOT))


def test_a_share_survives_saving_but_goes_to_no_later_file(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, clock = await site.user(ANN), await site.user(BOB, 1), site.scene.clock
        top, bare = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/bare")
        await site.mount.cluster_call(SetKeep(int(bare), 0, ROOT))
        ids = {}
        for name in ("saved", "vim", "git", "gone", "gone2", "moved", "taken", "undone"):
            ids[name] = await site.put(ANN, f"/ann/top/{name}", b"old")
        for name in ("kept", "lost"):
            ids[name] = await site.put(ANN, f"/ann/bare/{name}", b"old")
        for id in ids.values():
            await share(ann, id, users=["bob"])

        async def save(data: bytes) -> None:
            for folder, path, name in ((top, "top", "saved"), (bare, "bare", "kept")):
                await site.put(ANN, f"/ann/{path}/new", data)
                await rename(site, folder, "new", name)
            await rename(site, top, "vim", "vim~")
            await site.put(ANN, "/ann/top/vim", data)
            await remove(site, top, "vim~")
            await remove(site, top, "git")
            await site.put(ANN, "/ann/top/git", data)

        await advance_wall_time(clock, 26)  # younger files do not go to the trash
        await save(b"first")
        for folder, name in ((top, "gone"), (top, "gone2"), (bare, "lost")):
            await remove(site, folder, name)
        await rename(site, top, "moved", "elsewhere")
        await site.put(EVE, "/ann/top/new", b"hers")
        await rename(site, top, "new", "taken")
        kept = (await ann.good("DELETE", f"files/{ids['undone']}"))["kept_id"]
        await advance_wall_time(clock, 62)
        await save(b"second")
        for name in ("gone", "gone2", "moved"):
            await site.put(ANN, f"/ann/top/{name}", b"unrelated")
        await ann.good("PUT", "content/ann/top/gone2", b"unrelated, and saved")
        expected = dict.fromkeys(("saved", "kept", "vim", "git"), b"second") | {"elsewhere": b"old"}
        assert await lent(bob) == expected

        await site.gateways[0].parts.share_rights.replacements.record()
        await clock.sleep(1)  # the clocks of gateways and masters differ a little
        await ann.good("POST", f"kept/{kept}/restore", {})
        await site.mount.cluster_call(EmptyTrash(0, ROOT))
        await site.put(ANN, "/ann/bare/lost", b"unrelated")
        await ann.good("PUT", "content/ann/top/undone", b"saved")
        assert await lent(bob) == expected | {"undone": b"saved"}

    on_site(tmp_path, work)


def test_a_share_goes_to_no_file_that_its_renamer_may_not_read(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        team, nobody = await site.folder(ANN, "/team", 0o775), 2**32 - 1
        await site.mount.perform(SetAttributes(int(team), ROOT, gid=2000))
        await share(ann, await site.put(ANN, "/team/a"), users=["bob"])
        not_bob = (acls.USER, 0, BOB.uid), (acls.GROUP_OWNER, 4, nobody), (acls.OTHERS, 4, nobody)
        for mode, gid, entries, is_lent in (
            (0o640, 3000, b"", False),
            (0o604, 2000, b"", False),
            (0o644, 2000, acl(*not_bob), False),
            (0o640, 2000, b"", True),
            (0o644, 3000, b"", True),
            (0o660, 3000, TEAM, True),
        ):
            inode = int(await site.put(ANN, "/team/pay", b"pay", mode))
            await site.mount.perform(SetAttributes(inode, ROOT, gid=gid))
            if entries:
                await site.mount.perform(SetXattr(inode, acls.ACCESS, entries, 0, ROOT))
            await rename(site, team, "pay", "a")
            assert await lent(bob) == ({"a": b"pay"} if is_lent else {}), oct(mode)

    on_site(tmp_path, work)


def test_versions_that_a_renamed_file_brings_along_close_no_gap(tmp_path):
    async def work(site):
        ann, bob, clock = await site.user(ANN), await site.user(BOB, 1), site.scene.clock
        top = await site.folder(ANN, "/ann/top")
        await site.put(ANN, "/ann/top/diary", b"private")
        await share(ann, await site.put(ANN, "/ann/top/plan", b"lent"), users=["bob"])
        await advance_wall_time(clock, 26)
        await remove(site, top, "plan")
        await advance_wall_time(clock, 120)
        await site.put(ANN, "/ann/top/new", b"still private")
        await rename(site, top, "new", "diary")
        await rename(site, top, "diary", "plan")
        assert await lent(bob) == {}

    on_site(tmp_path, work)
