"""`dfs class set` and `apply` succeed only if small files are encrypted. Simulated."""

import pytest

from dfs.cli.exits import Exit
from dfs.cli.operators import class_trees
from dfs.cli.outcome import Outcome
from dfs.cli.target import CommandSession
from dfs.client import classes, snapshots
from dfs.client.tree import Tree
from dfs.files.documents import Documents
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink
from master import upgrade
from master.state.commands import KeepLost
from tests.simulation.cluster import Knobs
from tests.support.sim_packs import Packs, simulate


def session_of(p: Packs) -> CommandSession:
    client = p.client
    return CommandSession(client.env, client, Tree(client, ROOT), ROOT, 0, client.shared.config)


async def encrypt(p: Packs, path: bytes) -> Exit:
    p.put_key("secret")
    number, outcome = (await p.create("secret", key="secret")).number, Outcome()
    await class_trees.set_class(session_of(p), path, number, outcome, recursive=True)
    return outcome.exit_code()


async def applied(p: Packs, path: bytes) -> bool:
    await class_trees.apply(session_of(p), path, outcome := Outcome())
    return outcome.exit_code() == Exit.OK


async def remove_snapshots(p: Packs, *names: bytes) -> None:
    for name in names:
        await snapshots.remove(p.client, snapshots.named(await snapshots.listed(p.client), name))


@pytest.mark.parametrize("path", [b"/", b"/f"])
def test_apply_names_the_snapshots_with_plain_text(tmp_path, capfd, path):
    async def scenario(p: Packs) -> None:
        await p.write(b"other", b"stays plain")
        await snapshots.create(p.client, b"before")
        await p.write(b"f", b"first")
        await snapshots.create(p.client, b"one")
        await p.overwrite(b"f", 0, b"second")
        await snapshots.create(p.client, b"two")
        assert await encrypt(p, b"/f") == Exit.OK
        await snapshots.create(p.client, b"after")
        for left in (b"one two", b"two"):
            assert not await applied(p, path)
            assert f"`dfs snapshot remove` these: {left.decode()}\n" in capfd.readouterr().err
            assert await applied(p, b"/other")
            await remove_snapshots(p, left[:3])
        assert await applied(p, path)

    simulate(tmp_path, 3, scenario, knobs=Knobs())


@pytest.mark.parametrize("keeper", ["snapshots", "the trash"])
def test_apply_fails_for_a_file_that_was_removed_before_it_was_encrypted(tmp_path, capfd, keeper):
    async def scenario(p: Packs) -> None:
        p.put_key("secret")
        number, inode = (await p.create("secret", key="secret")).number, await p.write(b"f", b"x")
        await classes.set_class(p.client, inode, number, ROOT, is_record=True)  # as below level 22
        if keeper == "snapshots":
            await snapshots.create(p.client, b"one")
        else:
            await p.cluster.leading().raft.propose(KeepLost(p.client.root_inode, 7))
            await p.world.clock.sleep(120)
        await p.remove(b"f")
        await p.world.clock.sleep(30)
        assert not await applied(p, b"/")
        assert f"stay unencrypted in {keeper};" in capfd.readouterr().err

    simulate(tmp_path, 3, scenario, knobs=Knobs())


@pytest.mark.parametrize("path", [b"/", b"/link", b"/link/link/.dfs-s3/../link"])
def test_the_records_of_services_stay_rows_by_any_path(tmp_path, path):
    async def scenario(p: Packs) -> None:
        records = Documents(p.client.env, p.client, str, "keys")
        await records.add("one", "first")
        await snapshots.create(p.client, b"before")
        await p.client.perform(MakeSymlink(p.client.root_inode, b"link", b"/", ROOT))
        assert await encrypt(p, path) == Exit.OK
        await snapshots.create(p.client, b"after")
        await records.change("one", lambda _: "second")
        assert await applied(p, path)
        record = await Tree(p.client, ROOT).find(b"/.dfs-s3/keys/one")
        assert await classes.is_with_masters(p.client, record.inode)

    simulate(tmp_path, 3, scenario, knobs=Knobs())


def test_set_fails_for_a_small_file_below_level_22(tmp_path, monkeypatch, capfd):
    monkeypatch.setattr(upgrade, "HIGHEST", 21)

    async def scenario(p: Packs) -> None:
        await p.write(b"f", b"small")
        assert await encrypt(p, b"/") == Exit.PARTIAL
        assert not await applied(p, b"/")
        assert capfd.readouterr().err.count("/f: it stays unencrypted on the masters") == 2

    simulate(tmp_path, 3, scenario, knobs=Knobs())
