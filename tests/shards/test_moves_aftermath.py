"""What a move names beforehand, and what becomes of the old copy, its keys and its shard."""

import io
import os
import pty
from contextlib import redirect_stderr
from functools import partial

import pytest
import trio

from dfs.admin import credentials
from dfs.cli.files.restore import Options, restore_paths
from dfs.cli.operators import credential, volume_moves
from dfs.cli.warnings import warn_and_ask
from dfs.client import quota_trees, snapshots
from dfs.client.paging import entries_of
from dfs.client.shards import moves
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import TemporaryStep
from dfs.messages.trash import GetKeep, SetKeep
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import leftovers, retiring, steps
from tests.shards.gateways import restore
from tests.shards.moving import before, fail
from tests.shards.rig import AWAY, Rig, case, names, refusal, session_of, tenant
from tests.support import sim_recovery
from tests.support.sim_snapshots import take
from tests.volumes.rig import discard, mkdir, put


@case(logs=".")
async def test_a_move_names_its_drawbacks_and_replaces_no_other_key(rig: Rig):
    mount, session, key = await rig.mount(), await session_of(rig), rig.directory / "tenant-1.key"
    await tenant(rig, 1)
    inodes = [await put(mount, root, b"table") for root in rig.roots[:2]]
    files = [await mount.open_file(inode, ROOT, write=True) for inode in inodes]
    await take(rig.client, b"monday")
    await rig.clock.sleep(2)  # for a heartbeat
    key.write_text("ab" * 32)
    assert "no key of the" in await refusal(volume_moves.move(session, b"/v/1", 2, rig.directory))
    assert (key.read_text(), await moves.listed(rig.client)) == ("ab" * 32, [])
    key.write_bytes(old := (rig.directory / "tenant-1").read_bytes())
    with redirect_stderr(io.StringIO()) as shown:
        await volume_moves.move(session, b"/v/1", 2, rig.directory)
    assert key.read_bytes().strip() != old
    assert shown.getvalue().count("/v/1/table is open") == shown.getvalue().count("is open") == 2
    assert "lose access to 1 snapshot" in shown.getvalue()
    for file in files:
        await file.close()


def test_only_a_terminal_is_asked(monkeypatch):
    def ask(*warnings: str, yes: bool = False) -> None:
        trio.run(partial(warn_and_ask, warnings, "Go on?", yes=yes))

    monkeypatch.setattr("sys.stdin", io.StringIO())
    with pytest.raises(Failure, match="add --yes"):
        ask("loss")
    ask("loss", yes=True)
    keyboard, terminal = pty.openpty()
    with open(keyboard, "wb"), open(terminal) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        ask()
        ask("loss", yes=True)
        os.write(keyboard, b"y\n")
        ask("loss")
        os.write(keyboard, b"\n")
        with pytest.raises(Failure, match="nothing was changed"):
            ask("loss")


@case()
async def test_a_discarded_copy_never_looks_empty_and_leaves_no_trash(rig: Rig):
    mount, root = await rig.mount(), rig.roots[0]
    inner, own_days = await mkdir(mount, root, b"inner"), await mkdir(mount, root, b"own days")
    for folder, name in ((inner, b"file"), (inner, b"lost"), (own_days, b"file")):
        await put(mount, folder, name)
    await discard(mount, inner, b"lost")
    await rig.client.cluster_call(SetKeep(own_days, 3, ROOT))
    taken = await take(rig.client, b"one")
    done = await steps.move(await rig.command(), b"/v/0", 1)
    with redirect_stderr(io.StringIO()) as shown:
        assert await restore_paths(await session_of(rig), ("/v/0/inner/lost",), Options())
    assert f"restore {done.old_path.decode()}/inner/lost --to" in shown.getvalue()
    assert await names(mount, done.old_path + b"/inner") == [b"file"]
    with before(Files, "unlink", fail):
        await refusal(leftovers.discard(rig, root))
    assert "has moved" in await refusal(mount.read_directory(inner, 0, 10))
    await leftovers.discard(rig, root)
    assert "has moved" in await refusal(mount.read_directory(root, 0, 10))
    assert await names(mount, moves.path_in(root)) == []
    assert (await rig.client.cluster_call(GetKeep(root))).names == 0
    then = await Tree(mount, ROOT, taken.root).find(b"v/0/inner")
    assert [one.name async for one in entries_of(mount, then.inode)] == [b"file"]


@case()
async def test_emptying_a_tree_reaches_all_its_directories_and_no_others(rig: Rig):
    inner = [await mkdir(rig.client, root, b"inner") for root in (*rig.roots, 1)]
    for folder in inner:
        await put(rig.client, folder, b"file")
        await discard(rig.client, folder, b"file")
    trash = TrashCan(rig.client, ROOT)
    assert (await trash.empty(b"/v")).names == 0
    assert (await trash.empty(b"/v", recursive=True)).names == 3
    assert [one.path async for one in trash.below(b"/", recursive=True)] == [b"/inner/file"]


@case()
async def test_snapshots_that_need_a_shard_or_lack_one_are_named(rig: Rig):
    await take(rig.client, b"whole")
    await take(await rig.client.client_in(0), b"part")
    missing = await snapshots.missing_shards(rig.client, await snapshots.listed(rig.client), print)
    assert missing == {b"whole": [], b"part": [1, 2]}
    (warning,) = await retiring.warnings(rig.client, 1)
    assert "in 1 snapshot, the latest whole" in warning


@case(logs=AWAY + "|credential")
async def test_a_key_that_a_move_has_revoked_is_not_resumed_after_a_recovery(rig: Rig):
    await tenant(rig, 1)
    dump = await sim_recovery.make_dump(rig.shards[1])
    await steps.move(await rig.command(), b"/v/1", 0, keep_secret=lambda *_: None)
    await restore(rig, 1, dump)
    session = await session_of(rig)
    await credential.resume(session, "tenant-1")
    found = [one.record for one in await credentials.listed(session)]
    states = {shard_of(one.credential.volume): one.state for one in found}
    assert states == {0: "active", 1: "revoked"}


@case(logs=AWAY)
async def test_a_move_leaves_the_temporary_quota_of_a_rename_behind(rig: Rig):
    tree = await mkdir(rig.client, rig.roots[1], b"tree")
    await quota_trees._take_step(rig.client, tree, TemporaryStep.BEGIN)
    moved = await steps.move(await rig.command(), b"/v/1", 2)
    assert (await rig.client.lookup(moved.target, b"tree")).quota == moved.target
