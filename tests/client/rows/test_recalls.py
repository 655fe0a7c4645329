"""Recalls that are called off while others of the same inode run."""

import math
from collections.abc import Awaitable, Collection
from types import SimpleNamespace
from typing import cast

import pytest
import trio
import trio.testing

from dfs.client.masters.commit_queue import CommitQueue
from dfs.client.masters.session import ClientSession
from dfs.client.meter import ClientMeter
from dfs.client.rows.inode_state import OWNED, RELEASING, InodeState
from dfs.client.rows.leases import Leases
from dfs.config import ClientLimits
from dfs.messages.rows import Changing, Recall, Recalled
from dfs.net.rpc import Request
from dfs.runtime.real import RealEnv

INODE = 5


class InUse(InodeState):
    """An owned inode that is in use, whatever the time is, until `turn_ends` is 0."""

    def turn_left_s(self, now: float, pause_s: float) -> float:
        return self.turn_ends


class Rig:
    """A client that owns an inode. What is `waiting` is being committed."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.leases = Leases(
            RealEnv("test"),
            ClientLimits(),
            ClientMeter(),
            nursery,
            commit=self._commit,
            send=lambda inodes: None,
            others_may_write=lambda inode: None,
        )
        self.leases.session = ClientSession(cast(CommitQueue, None))
        self.leases.created(INODE)
        self.waiting: list[trio.Event] = []

    async def _commit(self, inodes: Collection[int]) -> None:
        self.waiting.append(trio.Event())
        await self.waiting[-1].wait()

    async def recall(self, answers: list[Recalled], scope: trio.CancelScope) -> None:
        request = SimpleNamespace(message=Recall((Changing(INODE, read=True),)))
        with scope:
            answer = self.leases.handlers()[Recall](cast(Request, request))
            answers.append(await cast(Awaitable[Recalled], answer))

    @property
    def owned(self) -> int:
        """How many inodes it would tell a new leader that it owns."""
        return self.leases.introducing()[1]


@pytest.mark.parametrize("answered_first", [True, False])
def test_what_one_recall_gives_up_another_one_called_off_does_not_bring_back(
    answered_first: bool,
) -> None:
    async def main() -> None:
        answers, scopes = list[Recalled](), [trio.CancelScope(), trio.CancelScope()]
        async with trio.open_nursery() as nursery:
            rig = Rig(nursery)
            for scope in scopes:
                nursery.start_soon(rig.recall, answers, scope)
                await trio.testing.wait_all_tasks_blocked()  # in this order
            for step in (0, 1):
                if (step == 0) == answered_first:
                    rig.waiting[0].set()
                else:
                    scopes[0].cancel()
                await trio.testing.wait_all_tasks_blocked()
        assert len(answers) == 1 + answered_first
        assert rig.owned == 0

    trio.run(main)


def test_what_takes_longer_than_a_recall_is_had_by_a_later_one() -> None:
    async def main() -> None:
        answers, scopes = list[Recalled](), [trio.CancelScope(), trio.CancelScope()]
        async with trio.open_nursery() as nursery:
            rig = Rig(nursery)
            for scope in scopes:
                nursery.start_soon(rig.recall, answers, scope)
                await trio.testing.wait_all_tasks_blocked()
                scope.cancel()
                await trio.testing.wait_all_tasks_blocked()
                assert rig.leases._states[INODE].ownership is RELEASING  # nothing more is changed
                assert rig.owned == 1  # but a new leader has to wait for what was
            nursery.start_soon(rig.recall, answers, trio.CancelScope())
            await trio.testing.wait_all_tasks_blocked()
            assert len(rig.waiting) == 1
            rig.waiting[0].set()
        assert len(answers) == 1
        assert rig.owned == 0

    trio.run(main)


def test_what_was_given_up_while_a_recall_waited_stays_given_up() -> None:
    """Who has just got something may use it for a moment; by then less may be wanted of him."""
    other = INODE + 1

    async def main() -> None:
        answers, both = list[Recalled](), trio.CancelScope()

        async def recall_both(rig: Rig) -> None:
            changing = tuple(Changing(inode, wholly=True) for inode in (INODE, other))
            request = SimpleNamespace(message=Recall(changing))
            with both:
                await cast(
                    Awaitable[Recalled], rig.leases.handlers()[Recall](cast(Request, request))
                )

        async with trio.open_nursery() as nursery:
            rig = Rig(nursery)
            use = rig.leases._states[other] = InUse(OWNED, turn_ends=0.01, last_used=math.inf)
            nursery.start_soon(recall_both, rig)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(rig.recall, answers, trio.CancelScope())
            while not rig.waiting:
                await trio.lowlevel.checkpoint()
            rig.waiting[0].set()
            while not answers:
                await trio.lowlevel.checkpoint()
            use.turn_ends = 0.0
            while len(rig.waiting) < 2:
                await trio.testing.wait_all_tasks_blocked(0.01)
            both.cancel()
            await trio.testing.wait_all_tasks_blocked()
            assert len(answers) == 1
            assert rig.owned == 1  # the other one
            rig.waiting[1].set()

    trio.run(main)
