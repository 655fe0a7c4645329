"""Restores names from the trash: one name, or one page of a directory's names.

A tree comes back from the top down, in steps (`RestoreStep`). The client asks for each step, so it
can show progress and name all that is missing. A step may be repeated at any time. For older
clients, and for those that ask for a whole tree at once, the leader takes the steps itself.

First all clients invalidate the rows that will change, as for a repair by `dfs fsck`.
"""

import copy
import errno
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import trio
from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import Refused
from dfs.messages.trash import (
    BringBack,
    BroughtBack,
    Phase,
    RestorePage,
    RestoreStep,
    StepTaken,
    Why,
)
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import at_work
from dfs.rules.namespace.tables import Tables
from master.history.private import has_been_closed, sight, wanting_names
from master.history.restore_choice import Scope
from master.history.restore_steps import Restoring, StepWork, inode_at
from master.leases.leases import Leases
from master.raft.proposals import Waiter
from master.shared import Shared
from master.state import trash
from master.state.commands import RestoreName
from master.state.trash import Lost, Note, trees

_REQUESTS_KEPT = 256
_Submitted = list[tuple[bool, Waiter]]  # commands, and whether each replaces a file


class Restores:
    """The handlers that bring names back."""

    def __init__(self, shared: Shared, leases: Leases, want_names: Callable[[], None]) -> None:
        self._want_names = want_names
        self._tables, self._retention_ns, self._leases = shared.tables, shared.retention_ns, leases
        self._clock = shared.env.clock
        self._is_limited = False
        self._requests = LruCache[tuple[int, int], _Submitted](most_entries=_REQUESTS_KEPT)
        self._submitted: _Submitted | None = None  # by all attempts at the present request

    def handlers(self) -> Handlers:
        return {BringBack: self._bring_back, RestorePage: self._restore_page}

    def seeing(self, tables: Tables) -> Restores:
        """Return these handlers for a credential, with its view of the records."""
        other = copy.copy(self)
        other._tables = tables
        other._is_limited = True
        return other

    async def _bring_back(self, request: Request) -> BroughtBack:
        asked: BringBack = request.message
        versions = trash.of_name(self._tables, asked.directory, asked.name)
        holders = (asked.directory,) if asked.name else (asked.directory, asked.to_directory)
        visible = sight(self._tables, asked.caller, *holders, above_ns=asked.above_ns)
        if (lost := dict(versions).get(asked.id)) is not None and visible.includes(lost):
            place = asked.directory, asked.name
            with wanting_names(self._want_names):
                if has_been_closed(self._tables, asked.caller, *place, (asked.id, lost)):
                    raise os_failure(errno.EACCES, f"the versions of name {asked.to_name!r}")
            await self._restore_one(asked, lost)
            asked = replace(asked, inode=lost.inode, lost_ns=lost.lost_ns)
        elif not self._is_back(asked):  # a leader may have begun this, and then lost its leadership
            raise os_failure(errno.ENOENT, f"name {asked.name!r} is not in the trash any more")
        return BroughtBack(1) if asked.only_top else await self._restore_below(request, asked)

    async def _restore_one(self, asked: BringBack, lost: Lost) -> None:
        above = trees.restored(self._tables, asked.directory)
        since_ns = Scope(above).moment_of(asked.id, lost)
        command = RestoreName(
            directory=asked.directory,
            name=asked.name,
            id=asked.id,
            to_directory=asked.to_directory,
            to_name=asked.to_name,
            caller=asked.caller,
            replaces=asked.replaces,
            keep=asked.keep,
        )
        command = replace(command, since_ns=since_ns, in_place=asked.in_place)
        [answer] = await self.commit([(lost, command)])
        if isinstance(answer, Refused):
            raise Failure(
                Code(answer.code), answer.message, errno=answer.errno, detail=answer.detail
            )

    def _is_back(self, asked: BringBack) -> bool:
        if asked.inode and inode_at(self._tables, asked.to_directory, asked.to_name) == asked.inode:
            return True
        notes = trash.of_name(self._tables, asked.directory, asked.name, notes=True)
        done = (note.lost_ns for _, note in notes if note.note == Note.RESTORED)
        return asked.in_place and asked.lost_ns in done

    async def _restore_below(self, request: Request, asked: BringBack) -> BroughtBack:
        """Take all steps of a tree whose top is back."""
        first = RestoreStep(asked.to_directory, only=asked.to_name, phase=Phase.ENTRIES)
        arrived_ns = asked.below and trees.arrived_ns(self._tables, asked.directory, asked.below)
        earliest_ns, names, failed, steps = max(asked.since_ns, arrived_ns), 1, 0, deque([first])
        while steps:
            page = RestorePage(
                steps.popleft(), asked.caller, earliest_ns=earliest_ns, above_ns=asked.above_ns
            )
            taken = await self._take(page)
            request.is_at_work()
            names += taken.names
            # These two are remarks, and stand for no missing file.
            failed += sum(one.why not in (Why.SLOW, Why.PASSED) for one in taken.missing)
            steps += taken.following
            await trio.lowlevel.checkpoint()
        return BroughtBack(names, failed)

    async def _restore_page(self, request: Request) -> StepTaken:
        take = self._take_counting_all if request.message.asked_ns else self._take
        return await at_work(self._clock, request, take(request.message))

    async def _take_counting_all(self, asked: RestorePage) -> StepTaken:
        """A request that is repeated after a stall finds the work done, and would count nothing."""
        request, attempt = (asked.asked_ns, asked.step.directory), copy.copy(self)
        earlier = self._requests.get(request)
        attempt._submitted = submitted = [] if earlier is None else earlier
        self._requests.put(request, submitted)
        taken = await attempt._take(asked)
        if earlier is None:
            return taken
        replaced = []
        for replaces, waiter in submitted:
            with suppress(Failure):
                if not isinstance(await waiter.wait(), Refused):
                    replaced.append(replaces)
        return replace(taken, names=replaced.count(False), reverted=replaced.count(True))

    async def _take(self, asked: RestorePage) -> StepTaken:
        """Take a step. A record that has gone meanwhile may have been restored by another step."""
        first = await self._try(asked)
        if not any(one.errno == errno.ENOENT for one in first.missing):
            return first
        second = await self._try(asked)
        names, reverted = first.names + second.names, first.reverted + second.reverted
        return replace(second, names=names, reverted=reverted)

    async def _try(self, asked: RestorePage) -> StepTaken:
        """Commit a page, and the next phase if the page ends this one."""
        work = StepWork(self._tables, asked, self._retention_ns())
        step: RestoreStep | None = asked.step
        while step is not None:
            with wanting_names(self._want_names):
                wanted, rest = work.plan(step)
            for (_, command), answer in zip(wanted, await self.commit(wanted), strict=True):
                work.count(command, answer)
            if rest is not None and rest.phase == step.phase:
                work.following.append(replace(rest, name=b""))
                break
            step = rest
        return work.taken()

    async def commit(self, wanted: Sequence[Restoring]) -> list[Any]:
        """Commit commands once no client caches the rows that they change. Returns the answers."""
        if not wanted:
            return []
        if self._is_limited:
            wanted = [(lost, replace(command, leaves_version=True)) for lost, command in wanted]
        changing = {i for lost, command in wanted for i in (lost.inode, command.to_directory)}
        busy = list[int]()
        await self._leases.until_reported()
        try:
            await self._clear(changing, busy)
            # Only now can no client have uncommitted changes.
            replaced = [self._replaced_by(command) for _, command in wanted]
            await self._clear(set(replaced) - changing - {0}, busy)
            waiters = [
                self._submit(command, {lost.inode, command.to_directory, other} - {0})
                for (lost, command), other in zip(wanted, replaced, strict=True)
            ]
            answers = [await waiter.wait() for waiter in waiters]
        finally:
            self._leases.release(busy)
        await self._leases.announce_sizes(set(replaced))
        return answers

    def _submit(self, command: RestoreName, inodes: set[int]) -> Waiter:
        waiter = self._leases.submit(command, inodes)
        if self._submitted is not None:
            self._submitted.append((command.replaces, waiter))
        return waiter

    def _replaced_by(self, command: RestoreName) -> int:
        at = command.to_directory, command.to_name
        return inode_at(self._tables, *at) if command.replaces else 0

    async def _clear(self, inodes: set[int], busy: list[int]) -> None:
        """Have all clients invalidate these inodes, and add them to those that stay busy."""
        self._leases.occupy(inodes)
        busy += sorted(inodes)
        await self._leases.clear(inodes)
