"""Team folders, and homes that somebody else has left behind."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.team_folders import make_team_folder
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, SetXattr
from dfs.rules.namespace import acls
from tests.gateway.web.site import ANN, BOB, EVE, Site, on_site
from tests.support.web_jobs import Jobs
from tests.support.web_shares import status

TEAM = 2000


def registry_of(site: Site) -> Registry:
    env = site.mount.shared.env
    return Registry(env, site.mount, Machine(env, rules=False))


def test_members_of_a_team_change_each_others_files(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, eve = await site.user(ANN), await site.user(BOB, 1), await site.user(EVE)
        await site.folder(ANN, "/old")
        await site.folder(ANN, "/old/sub")
        file = await site.put(ANN, "/old/sub/a", b"old")
        tags = (
            (acls.OWNER, 6),
            (acls.USER, 6),
            (acls.GROUP_OWNER, 0),
            (acls.MASK, 4),
            (acls.OTHERS, 0),
        )
        eve_reads = acls.pack(tuple(acls.AclEntry(tag, may, EVE.uid) for tag, may in tags))
        await site.mount.perform(SetXattr(int(file), acls.ACCESS, eve_reads, 0, ROOT))
        for path in ("/teams/new", "/old"):
            assert [
                one async for one in make_team_folder(registry_of(site), path, TEAM, recursive=True)
            ]
        assert (await eve.good("GET", f"files/{file}"))["may"] == ["read", "share"]
        assert await status(eve, "content/teams/new") == 403

        top = (await ann.good("GET", "files?path=/teams/new"))["file_id"]
        await ann.good("POST", f"files/{top}/children", {"file_name": "made"})
        await ann.good("PUT", "content/teams/new/made/a", b"hers")
        copied = await site.folder(ANN, "/ann/copied")
        await site.put(ANN, "/ann/copied/a")
        assert await Jobs(site).codes(ann, "copy", copied, to=top) == []
        for folder in ("teams/new/made", "teams/new/copied", "old/sub"):
            assert await status(bob, f"content/{folder}/a", "PUT", b"his") == 200
            assert await status(bob, f"content/{folder}/b", "PUT", b"his") == 201
            assert await status(ann, f"content/{folder}/b", "PUT", b"hers") == 200

    on_site(tmp_path, work)


def test_a_team_gets_neither_files_with_a_name_outside_nor_other_teams(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        registry, top = registry_of(site), int(await site.folder(ANN, "/team"))
        inodes = [int(await site.put(ANN, path, mode=0o600)) for path in ("/ann/diary", "/team/a")]
        for inode in inodes:
            await site.mount.perform(MakeLink(inode, top, b"%d" % inode, ROOT))
        inodes += [one.inode async for _, one in make_team_folder(registry, "/team/board", 2001)]
        assert [one async for one in make_team_folder(registry, "/team", TEAM, recursive=True)]
        found = [await site.mount.attributes(inode) for inode in inodes]
        wanted = [(ANN.gid, 0o600), (TEAM, 0o660), (2001, 0o770)]
        assert [(one.gid, one.mode & 0o777) for one in found] == wanted

    on_site(tmp_path, work, masters=1)


def test_a_private_file_stays_private_within_its_teams_tree(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, jobs, folders = await site.user(ANN), Jobs(site), {}
        for path in ("/team", "/team/inner", "/beside"):
            async for _, made in make_team_folder(registry_of(site), path, TEAM):
                folders[path] = str(made.inode)
        file = await site.put(ANN, "/team/diary", mode=0o600)
        for path, mode in (("/team/inner", 0o600), ("/team", 0o600), ("/beside", 0o660)):
            assert await jobs.codes(ann, "move", file, to=folders[path]) == []
            assert (await site.mount.attributes(int(file))).mode & 0o777 == mode, path

    on_site(tmp_path, work, masters=1)


def test_a_newcomer_does_not_get_the_home_of_his_namesake(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        registry, second = registry_of(site), replace(BOB, uid=1005, gid=1005)
        await registry.remove(BOB.uid)
        await site.folder(BOB, "/open")
        await site.folder(BOB, "/open/bob")
        for home in ("/bob", "/open/bob", "/ann"):
            with pytest.raises(Failure, match=r"belongs to uid 100.: move it away") as caught:
                await registry.add(replace(second, home=home))
            assert ("--uid 1002" in caught.value.message) == (home != "/ann")
            assert await registry.accounts.find(second.uid) is None
        await registry.add(BOB)
        await registry.add(replace(second, name="bo", home="/open"))

    on_site(tmp_path, work)
