"""An abort stalls at each of its changes, and continues after another command's work (S11)."""

import itertools
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from dfs.admin import volumes
from dfs.client import Client
from dfs.client.shards import moves
from dfs.client.shards.crossings import why_unusable
from dfs.client.shards.moves import Stage
from dfs.files.user_files import Files
from dfs.messages.operations import RemoveDirectory
from dfs.rules.namespace.junctions import INCOMPLETE, MOVED
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import leftovers, steps, switching
from dfs.volume_moves.buckets import BucketMover
from dfs.volume_moves.incremental import IncrementalCopy
from dfs.volume_moves.sides import Side
from tests.shards.moving import before, count_versions, fail, interrupt, with_versions
from tests.shards.rig import Rig, case, play, refusal
from tests.support.sweeps import moments
from tests.volumes.rig import get, outcome, put

PATH = b"/v/1"


async def root_of(rig: Rig, path: bytes = PATH) -> int:
    return (await rig.tree.find(path)).inode


async def lose_copy(rig: Rig, shard: int) -> int:
    """Leave a finished move whose copy is marked as in an older dump of its shard."""
    done = await steps.move(rig, PATH, shard)
    await (await Side.of(rig.client, shard)).mark(done.target, INCOMPLETE)
    return done.target


async def move_again(rig: Rig, shard: int) -> None:
    await outcome(leftovers.abort(rig, PATH))
    await steps.move(rig, PATH, shard)


@case()
async def test_a_hold_that_arrives_after_the_abort_is_refused(rig: Rig):
    with before(Side, "hold", lambda: leftovers.abort(rig, PATH)):
        assert "overtaken" in await refusal(steps.move(await rig.command(), PATH, 2))
    assert await outcome(put(rig.client, rig.roots[1], b"writable")) == "ok"


@case()
async def test_a_stalled_abort_leaves_the_mark_of_a_later_move(rig: Rig):
    await lose_copy(rig, 2)
    with before(Side, "mark", lambda: move_again(rig, 2)):
        await outcome(leftovers.abort(await rig.command(), PATH))
    assert await why_unusable(await rig.client.client_in(1), rig.roots[1]) == MOVED


@case()
async def test_a_stalled_abort_does_not_take_the_name_of_the_copy_that_was_kept(rig: Rig):
    done = await steps.move(rig, PATH, 2)
    await switching.store(rig.client, done, replace(done, stage=Stage.SWITCHING))  # as in a dump

    async def keep_copy_and_move() -> None:
        await move_again(rig, 0)
        await volumes.attach(rig, done.target, b"/kept")

    with before(switching, "exchange", keep_copy_and_move):
        await outcome(leftovers.abort(await rig.command(), PATH))
    assert await outcome(root_of(rig, b"/kept")) == "ok"


@case((Side.remove_found, ", ROOT, expects)", ", ROOT)"))
async def test_a_stalled_abort_leaves_the_empty_root_of_a_later_move(rig: Rig):
    await interrupt(rig, 0)

    async def begin_again() -> None:
        with before(IncrementalCopy, "update", fail), before(steps, "_abort", fail):
            await refusal(steps.move(rig, PATH, 0))

    with before_rmdir(begin_again):
        await outcome(leftovers.abort(await rig.command(), PATH))
    (later,) = await moves.listed(rig.client)
    assert await outcome(root_of(rig, later.new_path)) == "ok"


@contextmanager
def before_rmdir(work):
    perform = Files.perform

    async def performing(files: Files, operation):
        if isinstance(operation, RemoveDirectory):
            patch.undo()
            await work()
        return await perform(files, operation)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Files, "perform", performing)
        yield


@contextmanager
def stalling(node: str, moment: int, work):
    """Do some work just before a change of that node, or just after one. Each has two moments."""
    moments = itertools.count()

    def around(method):
        async def call(client: Client, what, *more, **options):
            is_change = not type(what).__name__.startswith(("Get", "List"))
            counts = is_change and client.shared.env.name == node
            if counts and next(moments) == moment:
                await work()
            answer = await method(client, what, *more, **options)
            if counts and next(moments) == moment:
                await work()
            return answer

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("cluster_call", "perform"):
            patch.setattr(Client, name, around(getattr(Client, name)))
        yield


@pytest.mark.long(covered_by="test_a_stalled_abort_leaves_the_mark_of_a_later_move")
@pytest.mark.seeds(0)
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("prepare", "is_half_done"), [(interrupt, False), (interrupt, True), (lose_copy, False)]
)
def test_an_abort_that_stalls_anywhere_does_not_harm_a_later_move(
    prepare, is_half_done, seed, tmp_path
):
    async def scenario(rig: Rig) -> None:
        s3, session = await with_versions(rig), await rig.command()
        for moment in moments(seed, first=0):
            source, stalls = await root_of(rig), []
            shard = (shard_of(source) + 1) % 3
            await prepare(rig, shard)

            async def later(shard=shard, stalls=stalls, moment=moment) -> None:
                stalls.append(moment)
                if is_half_done:
                    with before(BucketMover, "put_in_place", fail):
                        await refusal(move_again(rig, shard))
                else:
                    await move_again(rig, shard)
                    await put(rig.client, await root_of(rig), b"late", b"%d" % moment)

            with stalling(session.client.shared.env.name, moment, later):
                await outcome(leftovers.abort(session, PATH))
            if not stalls:
                break
            assert await outcome(put(rig.client, source, b"late")) == "EROFS"
            if is_half_done:
                await steps.move(rig, PATH, shard)
            else:
                assert await get(rig.client, PATH + b"/late") == b"%d" % moment
            assert await count_versions(s3) == 2
            assert await why_unusable(await rig.client.client_of(source), source) == MOVED
            await put(rig.client, await root_of(rig), b"writable")
            await leftovers.discard(rig, source)
            assert (await rig.health()).notes == ()
        assert moment > 10

    play(tmp_path, scenario)
