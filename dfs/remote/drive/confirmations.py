"""Lets one confirmation of a mass removal or change count on all of a person's devices (D6).

A device tells the gateway the ids of the files before it removes them. Another one, whose local
removals wait, asks for them. Without an answer it goes on waiting for the user.
"""

import math
from collections.abc import Sequence

from dfs.remote.drive.api import Api
from dfs.remote.drive.mass_removals import MassRemovals, ids_of
from dfs.remote.drive.nodes import LOCAL
from dfs.remote.drive.seams import Clock
from dfs.remote.drive.steps import Step

ASK_EVERY_S = 30.0


class Confirmations:
    """`due_s` is when to ask again."""

    def __init__(self, clock: Clock, api: Api, removals: MassRemovals) -> None:
        self._clock = clock
        self._api = api
        self._removals = removals
        self._told: set[int] = set()
        self._asked: list[int] = []
        self.due_s = math.inf

    def ask_soon(self) -> None:
        self._asked = []

    async def ask(self) -> bool:
        """Returns whether removals or changes no longer wait. Raises Failure."""
        removed = ids_of(self._removals.held[LOCAL])
        changed = sorted(one.id for one in self._removals.held_changes[LOCAL])
        held, now_s = removed + changed, self._clock.monotonic()
        if held == self._asked and now_s < self.due_s:
            return False
        confirmed = set(await self._api.confirmed(held))
        self._asked = held
        self.due_s = now_s + ASK_EVERY_S if held else math.inf
        known = sum(id in confirmed for id in removed)
        if not known or self._removals.are_many(len(removed) - known, confirmed=known):
            removed = []
        known = sum(id in confirmed for id in changed)
        if not known or self._removals.are_many_changes(len(changed) - known):
            changed = []
        self._removals.confirm([len(removed), 0], [len(changed), 0])
        self._told.update(removed, changed)
        return bool(removed or changed)

    async def tell(self, due: Sequence[Step]) -> None:
        """Pass on what the user has confirmed of these steps. Raises Failure."""
        ids = self._removals.confirmed_ids(due)
        await self._api.confirm([id for id in ids if id not in self._told])
        self._told = set(ids)
