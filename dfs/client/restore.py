"""Brings files and whole trees back from the trash, and says what is missing.

The leader does the work, a page at a time (`master.history.restores`). This module finds what a
path means, takes the steps, and collects the outcome. It keeps no state that matters: a restore
that was interrupted or refused in part goes on when it is asked for again.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import trio
from msgspec.structs import replace

from dfs.client.shards import places
from dfs.client.trash import LostPath, TrashCan
from dfs.client.tree import Place, base_name, join, naming
from dfs.errors import Code, Failure, first_failure, os_failure, quoted
from dfs.messages.common import Credentials
from dfs.messages.trash import (
    Missing,
    NameHint,
    Phase,
    RestorePage,
    RestoreStep,
    StepTaken,
    Why,
)
from dfs.rules.namespace.quotas import PROMISED
from dfs.rules.namespace.refusals import refusal

if TYPE_CHECKING:
    from dfs.client import Client

AT_ONCE = 8  # steps


@dataclass(slots=True)
class Report:
    """What a restore has done so far.

    `missing` is by path. The path of a directory with `/` at its end stands for names in it.
    `before` names were removed shortly before the tree, from `before_ns` on, and stay in the trash.
    So do `passed`: locks and journals that were made and removed since the time.
    """

    names: int = 0
    reverted: int = 0
    missing: dict[bytes, Missing] = field(default_factory=dict)
    before: int = 0
    before_ns: int = 0
    passed: set[bytes] = field(default_factory=set)


class Restore:
    """One restore of one user. `on_progress` is called after each step.

    In an encrypted folder, `explain` tells the leader which names are locks and journals.
    """

    def __init__(
        self,
        client: Client,
        caller: Credentials,
        on_progress: Callable[[Report], None] = lambda _: None,
        explain: Callable[[bytes], NameHint] | None = None,
    ) -> None:
        self._explain = explain
        self._client, self._caller, self._on_progress = client, caller, on_progress
        self._can = TrashCan(client, caller)
        self._since_ns, self._removed_only = 0, False
        self._merges: dict[tuple[int, int], tuple[bytes, RestoreStep] | None] = {}  # None: taken
        self._slots = trio.Semaphore(AT_ONCE)
        self._roots: dict[int, int] | None = None  # of all junctions
        self.report = Report()

    async def path(self, path: bytes, id: int | None = None, to: Place | None = None) -> Report:
        """Bring back what was last at a path, or the version with that id. Raises Failure.

        Directories above it that are gone come back first, empty. If the path leads to a directory
        that has been restored, it gets what it still lacks.
        """
        found = await self._can.versions(path, evicted=True)
        chosen = next((one for one in found if _is_meant(one, id)), None)
        place = to or await self._can.place_of(path)
        present = None if place is None else await self._can.at(place)
        if place is not None and present is not None and (chosen is None or id is None):
            # A directory that is at `to` may have come from elsewhere.
            is_same = to is None or chosen is None
            if await self._goes_on(place) and (is_same or self.report != Report()):
                return self.report
            if id is None:
                raise os_failure(errno.EEXIST, quoted(place.path))
        if chosen is None:
            raise os_failure(errno.ENOENT, f"{quoted(path)} in the trash")
        if not chosen.lost.inode:
            text = f"{quoted(path)} has left the trash early, for lack of space"
            raise Failure(Code.ERRNO, text, errno=errno.ENOENT)
        place = place or await self.place_for(chosen)
        back = await self._can.bring_back(
            chosen, place, replaces=not chosen.lost.name, only_top=True
        )
        self.report.names += back.names
        if back.failed:
            self.report.missing[join(place.path, b"")] = Missing(b"", Why.REFUSED, errno.EIO)
        if stat.S_ISDIR(chosen.lost.mode):
            await self._goes_on(place)
        return self.report

    async def since(self, path: bytes, since_ns: int, *, removed_only: bool = False) -> Report:
        """Undo what was lost at and below a path from that time on. Raises Failure."""
        self._since_ns, self._removed_only = max(1, since_ns), removed_only
        if not base_name(path):
            await self._run(path, RestoreStep(self._client.root_inode))
            return self.report
        found = [one for one in await self._can.versions(path) if one.lost.name]
        found = [one for one in found if one.lost.lost_ns >= since_ns]
        place = await self._can.place_of(path)
        if place is None and found:
            place = await self.place_for(found[-1])
        if place is None or not (found or await self._can.at(place)):
            raise os_failure(errno.ENOENT, quoted(path))
        above = path.rstrip(b"/").rpartition(b"/")[0]
        if found and found[-1].directory != place.parent:  # the directory above was made anew
            merge = RestoreStep(place.parent, source=found[-1].directory, only=place.name)
            self._merges[merge.directory, merge.source] = above, merge
        await self._run(above, RestoreStep(place.parent, only=place.name))
        if self._explain is not None:
            await self._forget_returned_logs()
        return self.report

    async def _forget_returned_logs(self) -> None:
        """An encrypted log may be left on one page, and return with its database on a later one."""
        report = self.report
        left = [path for path, one in report.missing.items() if one.why == Why.LEFT]
        for path in (*left, *sorted(report.passed)):
            place = await self._can.place_of(path)
            if place is not None and await self._can.at(place) is not None:
                report.missing.pop(path, None)
                report.passed.discard(path)

    async def place_for(self, found: LostPath) -> Place:
        """Return the place of a lost name. Missing directories above it come back first, empty."""
        for above in found.above:
            place = await self._can.place_of(above.path)
            if place is not None and await self._can.at(place) is None:
                self.report.names += (await self._can.bring_back(above, only_top=True)).names
        place = await self._can.place_of(found.path)
        if place is None:
            raise os_failure(errno.ENOENT, f"{quoted(found.path)}: its directory")
        return place

    async def _goes_on(self, place: Place) -> bool:
        """Bring back what a restored directory lacks. Returns whether there is one at the place."""
        above = place.path.rstrip(b"/").rpartition(b"/")[0]
        first = RestoreStep(place.parent, only=place.name, phase=Phase.ENTRIES)
        following = await self._take(above, first)
        for path, step in following:
            await self._run(path, step)
        return bool(following)

    # -- steps

    async def _run(self, path: bytes, first: RestoreStep) -> None:
        """Take a step, and all that follow from it. Merges wait until the others are done."""
        ready = [(path, first)]
        while ready:
            try:
                async with trio.open_nursery() as nursery:
                    for one in ready:
                        nursery.start_soon(self._follow, nursery, *one)
            except* Failure as group:
                raise first_failure(group) from None
            ready = [merge for merge in self._merges.values() if merge is not None]
            self._merges = dict.fromkeys(self._merges)

    async def _follow(self, nursery: trio.Nursery, path: bytes, step: RestoreStep) -> None:
        pending = [(path, step)]
        while pending:
            async with self._slots:
                following = await self._take(*pending.pop())
            for path, step in following:
                if step.source and step.name:
                    self._merges.setdefault((step.directory, step.source), (path, step))
                elif len(nursery.child_tasks) < AT_ONCE:
                    nursery.start_soon(self._follow, nursery, path, step)
                else:
                    pending.append((path, step))

    async def _take(self, path: bytes, step: RestoreStep) -> list[tuple[bytes, RestoreStep]]:
        """Take one step. Returns those that follow, with the paths of their directories."""
        answers, step = list[StepTaken](), await self._across_junction(step)
        try:
            await self._client.shared.quotas.patiently(partial(self._ask, path, step, answers))
        except Failure as failure:
            if failure.detail != PROMISED:
                raise
        report, taken = self.report, answers[-1]
        for one in taken.missing:
            if one.why == Why.PASSED:
                report.passed.add(join(path, one.name))
            else:
                report.missing[join(path, one.name)] = one
        if taken.before and not step.source:
            report.before += taken.before
            report.before_ns = min(report.before_ns or taken.before_ns, taken.before_ns)
        self._on_progress(report)
        return [(join(path, one.name) if one.name else path, one) for one in taken.following]

    async def _across_junction(self, step: RestoreStep) -> RestoreStep:
        """Shard 0 takes a junction for a directory. The restore goes on in its volume."""
        if self._roots is None:
            self._roots = {one.inode: one.root for one in await places.junctions(self._client)}
        if step.directory not in self._roots:
            return step
        if self._client is self._client.first_client:
            raise refusal(errno.EREMOTE, quoted(step.name))
        return RestoreStep(self._roots[step.directory], step.name)

    async def _ask(self, path: bytes, step: RestoreStep, answers: list[StepTaken]) -> None:
        asked = RestorePage(step, self._caller, self._since_ns, self._removed_only)
        asked = replace(asked, asked_ns=self._client.now_ns())
        if self._explain is not None:
            asked = replace(asked, hints=tuple(map(self._explain, step.to_explain)))
        with naming(path or b"/"):
            taken = await self._client.cluster_call(asked, StepTaken, may_last=True)
        answers.append(taken)
        self.report.names += taken.names
        self.report.reverted += taken.reverted
        if taken.waits_for_quota:
            raise Failure(Code.ERRNO, "reserved", errno=errno.EDQUOT, detail=PROMISED)


def _is_meant(found: LostPath, id: int | None) -> bool:
    return found.lost.id == id or (id is None and bool(found.lost.name))
