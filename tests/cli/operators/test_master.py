"""`dfs master add` against a leader whose answers are scripted, on a virtual clock."""

import inspect
from types import SimpleNamespace

import pytest
import trio

from dfs.errors import Code, Failure
from dfs.messages.cluster import CATCHING_UP
from master import command

PATIENCE_S = 60
FETCHING = [Failure(Code.UNAVAILABLE, "it is fetching", detail=CATCHING_UP)]
SILENT = [Failure(Code.UNAVAILABLE, "it does not answer")]


def add(refusals: list[Failure]) -> None:
    """Each refusal takes a second, and then the leader agrees."""

    async def cluster_call(*_: object, **__: object) -> None:
        if refusals:
            raise refusals.pop(0)

    session = SimpleNamespace(
        env=SimpleNamespace(clock=SimpleNamespace(monotonic=lambda: -len(refusals))),
        settings=SimpleNamespace(limits=SimpleNamespace(retry_for_s=PATIENCE_S)),
        client=SimpleNamespace(cluster_call=cluster_call, shard=0),
    )
    work = inspect.unwrap(command.add.callback)
    trio.run(work, session, 4, "new:7000")


def test_one_timeout_does_not_end_a_long_transfer(capsys: pytest.CaptureFixture[str]) -> None:
    add(FETCHING * 10 * PATIENCE_S + SILENT + FETCHING)
    assert "master 4 at new:7000 is a member" in capsys.readouterr().out


def test_a_master_that_stays_silent_is_given_up() -> None:
    with pytest.raises(Failure, match="does not answer"):
        add(FETCHING + SILENT * 2 * PATIENCE_S)
