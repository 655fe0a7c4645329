"""What an operator is told after a mistake or an interruption."""

import io
from contextlib import redirect_stderr

import trio

from dfs.admin import junctions, volumes
from dfs.cli.files import mv
from dfs.cli.operators import volume_moves
from dfs.client.shards import places
from dfs.client.shards.erasures import Erasing
from dfs.messages.erasure import PlanErasure
from dfs.volume_moves import leftovers, steps
from dfs.volume_moves.sides import Side
from tests.shards.moving import after_hold, before, fail
from tests.shards.rig import Rig, case, refusal, session_of
from tests.volumes.rig import put


@case()
async def test_a_rename_between_shards_names_the_command_that_copies(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    line = await refusal(mv.move(await session_of(rig), b"/v/1/file", b"/v/2/file", False))
    assert "dfs cp" in line


@case()
async def test_an_interrupted_move_says_that_the_volume_is_read_only(rig: Rig):
    async def interrupt() -> None:
        scope.cancel()
        await trio.lowlevel.checkpoint()

    session = await session_of(rig)
    with (
        redirect_stderr(io.StringIO()) as shown,
        after_hold(1, interrupt),
        trio.CancelScope() as scope,
    ):
        await volume_moves.move(session, b"/v/1", 2, None)
    assert "/v/1 may be read-only now: repeat the command" in shown.getvalue()


@case()
async def test_a_copy_that_has_no_mark_yet_is_no_detached_volume(rig: Rig):
    target = await rig.client.client_in(2)

    async def commit_and_fail() -> None:
        await command.client.commit()
        await fail()

    command = await rig.command()
    with before(Side, "mark", commit_and_fail), before(leftovers, "release_source", fail):
        await refusal(steps.move(command, b"/v/1", 2))
    (copy,) = set((await places.volume_roots(target)).values()) - {rig.roots[2]}
    assert await junctions.detached(rig.client, target) == {}
    assert "no detached volume" in await refusal(volumes.attach(rig, copy, b"/copy"))


@case()
async def test_a_move_says_how_to_finish_the_erasure_that_it_waits_for(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    erasing = Erasing(rig.client, PlanErasure((b"/v/1/file",), "case"))
    await erasing.plan()
    await erasing.begin(is_urgent=False, uid=0, via="a test")
    assert "`dfs erasure case --now" in await refusal(steps.move(await rig.command(), b"/v/1", 2))
