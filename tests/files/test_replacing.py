"""Commands and gateways replace a file alike, and killed ones leave nothing that stays."""

import os
from pathlib import Path

import pytest
import trio

from dfs.files.inheritance import take_after
from dfs.files.user_files import Files
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.web.gateway import Gateway
from dfs.library.cluster_side import ClusterSide
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetQuota, SetXattr, Unlink
from dfs.rules.namespace import acls
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import range_of
from dfs.rules.namespace.tables import DENTRIES
from dfs.runtime import Env
from master.state import trash
from tests.conftest import ExpectedLogs
from tests.files.access_methods import S3, command, session_of, stat, write
from tests.gateway.web.site import ANN, BOB, Site, User, on_site
from tests.support.web_files import names_in
from tests.support.web_jobs import Jobs
from tests.support.web_reading import names, read

TEAM = 2000


async def team_folder(site: Site) -> str:
    folder = await site.folder(BOB, "/team", 0o770)
    await site.mount.perform(SetAttributes(int(folder), ROOT, gid=TEAM))
    return folder


def test_a_colleagues_file_stays_his_by_every_way(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        folder, ann, s3 = await team_folder(site), await site.user(ANN), await S3.at(site)
        await site.mount.perform(SetAttributes(int(folder), ROOT, 0o777))
        await s3.gateway.parts.buckets.adopt("team", int(folder), BOB.uid)
        await s3.gateway.parts.keys.documents.change(
            "ANN0" * 4, lambda key: Key(key.secret, key.uid, key.gid, (TEAM,))
        )
        session, source = session_of(site, ANN), await site.put(ANN, "/ann/a", b"new")
        (tmp_path / "a").write_bytes(b"new")
        ways = {
            "put": lambda: command(session, "put", tmp_path / "a", "/team/a"),
            "put -p": lambda: command(session, "put", tmp_path / "a", "/team/a", preserve=True),
            "cp": lambda: command(session, "cp", "/ann/a", "/team/a"),
            "web": lambda: ann.good("PUT", "content/team/a", b"new"),
            "job": lambda: Jobs(site).do(ann, "copy", source, to=folder, on_conflict="replace"),
            "s3": lambda: s3.good("PUT", "/team/a", b"new"),
        }
        for way, replace in ways.items():
            old = int(await site.put(BOB, "/team/a", b"old", 0o660))
            await site.mount.perform(SetAttributes(old, ROOT, gid=TEAM))
            await site.mount.perform(SetXattr(old, b"user.note", b"his", 0, ROOT))
            await replace()
            new = await stat(site, "/team/a")
            assert await read(ann, "content/team/a") == b"new", way
            assert (new.uid, new.gid, new.mode & 0o777) == (BOB.uid, TEAM, 0o660), way
            assert await site.mount.get_xattr(new.inode, b"user.note", ROOT) == b"his", way
            assert await names_in(site, folder) == [b"a"], way

    on_site(tmp_path, work)


def test_replacing_an_unwritable_file_does_not_open_it_to_its_group(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await team_folder(site)
        old = int(await site.put(BOB, "/team/a", b"old", 0o600))
        allowed = {acls.OWNER: 6, acls.USER: 4, acls.GROUP_OWNER: 0, acls.MASK: 4, acls.OTHERS: 0}
        acl = acls.pack(tuple(acls.AclEntry(tag, bits, ANN.uid) for tag, bits in allowed.items()))
        await site.mount.perform(SetAttributes(old, ROOT, gid=TEAM))
        await site.mount.perform(SetXattr(old, acls.ACCESS, acl, 0, ROOT))
        await site.put(ANN, "/team/new", b"new")
        files = Files(site.mount.shared.env, site.mount, ANN)
        await take_after(files, await stat(site, "/team/new"), await stat(site, "/team/a"))
        new = await stat(site, "/team/new")
        assert (new.uid, new.gid, acls.parse(new.acl)) == (ANN.uid, TEAM, acls.parse(acl))

    on_site(tmp_path, work)


def test_a_command_goes_by_the_file_that_is_there_at_its_end(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        folder, ann = await team_folder(site), await site.user(ANN)
        side = ClusterSide(session_of(site, ANN))
        await site.put(BOB, "/team/gone", b"old", 0o666)
        targets = [await side.create(path, 0o666) for path in (b"/team/gone", b"/team/come")]
        assert await names(ann, folder) == ["gone"]  # the browser lists no temporary file
        await site.mount.perform(Unlink(int(folder), b"gone", ROOT))
        await site.put(BOB, "/team/come", b"old", 0o606)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_writing, site, "/team/come")
            for target in targets:
                await target.commit(None, sync=True)
            nursery.cancel_scope.cancel()
        found = [await stat(site, f"/team/{name}") for name in ("gone", "come")]
        assert [(one.uid, one.mode & 0o777) for one in found] == [(1001, 0o644), (1002, 0o606)]

    on_site(tmp_path, work)


async def keep_writing(site: Site, path: str) -> None:
    for _ in range(10_000):
        await write(site, path, 0, b"x")
        await site.scene.clock.sleep(0.0005)


@pytest.mark.three_masters
@pytest.mark.parametrize("killed", ["job", "command"])
def test_a_killed_copy_leaves_no_incomplete_folder(
    tmp_path: Path, expected_logs: ExpectedLogs, killed: str
) -> None:
    expected_logs("session|doomed: ")

    async def work(site: Site) -> None:
        ann, clock = await site.user(ANN), site.scene.clock
        top, to = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/to")
        await ann.good("PUT", "content/ann/any")
        for name in "abcdef":
            await site.put(ANN, f"/ann/top/{name}", bytes(30_000))

        async def copy(env: Env, *, task_status: trio.TaskStatus[None]) -> None:
            task_status.started()
            async with site.scene.mount("doomed") as client:
                if killed == "job":
                    user = User(Gateway(client.shared.env, client), ann.headers)
                    await Jobs(site).do(user, "copy", top, to=to)
                else:
                    session = session_of(site, ANN, client)
                    await command(session, "cp", "/ann/top", "/ann/to", recursive=True)

        await site.scene.world.start("doomed", copy)
        tables = site.scene.cluster.leading().tables
        while not list(tables.scan(DENTRIES, *range_of(int(to)))):
            await clock.sleep(0.0001)
        site.scene.kill(["doomed"])
        assert [name.startswith(HIDDEN) for name in await names_in(site, to)] == [True]
        assert await names(ann, to) == []
        await clock.sleep(35)  # its session ends
        await site.gateways[1].parts.uploads.remove_leftovers(clock.wall_ns() + 3 * 3600 * 10**9)
        assert (await names_in(site, to), trash.count(tables)) == ([], 0)
        assert (
            await command(session_of(site, ANN), "cp", "/ann/top", "/ann/to", recursive=True) == 0
        )
        assert len(await names(ann, str((await stat(site, "/ann/to/top")).inode))) == 6

    on_site(tmp_path, work)


def test_a_command_sweeps_only_what_ended_sessions_have_left(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        home = str((await stat(site, "/ann")).inode)
        async with site.scene.mount("ended") as client:
            await ClusterSide(session_of(site, ANN, client)).create(b"/ann/left", 0o644)
            await ClusterSide(session_of(site, ANN, client)).create(b"/ann/long", 0o644, None)
            assert len(await names_in(site, home)) == 1
        working = await ClusterSide(session_of(site, ANN, site.mount)).create(b"/ann/b", 0o644)
        await site.put(ANN, "/ann/.dfs-s3-0123456789abcdef")  # of an upload in parts
        await command(session_of(site, ANN), "cp", "/ann/.dfs-s3-0123456789abcdef", "/ann/a")
        await working.commit(None, sync=False)
        assert await names_in(site, home) == [b".dfs-s3-0123456789abcdef", b"a", b"b"]

    on_site(tmp_path, work)


def test_messages_about_a_new_tree_have_its_real_name(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def work(site: Site) -> None:
        (tmp_path / "tree").mkdir()
        os.mknod(tmp_path / "tree" / "ok")
        os.symlink("x" * 100, tmp_path / "tree" / "link")
        quota = await site.folder(ANN, "/ann/to")
        await site.mount.perform(SetQuota(int(quota), 2, 0, 0, ROOT))
        session = session_of(site, ANN)
        assert await command(session, "put", tmp_path / "tree", "/ann/to", recursive=True) == 4
        assert await names_in(site, quota) == [b"tree"]

    on_site(tmp_path, work)
    assert capsys.readouterr().err.startswith("dfs: /ann/to/tree/")
