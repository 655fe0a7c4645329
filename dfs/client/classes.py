"""Storage classes as a client manages them: it lists and defines them, and has packing done now.

Applying and compacting are requests that the client repeats until nothing is left. So they go on
under a new leader, and end with the client.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from dfs.client import snapshots
from dfs.client.client import Client
from dfs.errors import Code, Failure, ignoring
from dfs.messages.classes import (
    TOO_EARLY,
    ApplyClasses,
    ClassDefined,
    Classes,
    CompactClasses,
    DefineClass,
    ListClasses,
    Remaining,
    StorageClass,
    Unapplied,
)
from dfs.messages.common import Credentials
from dfs.messages.metadata import Answer, ClassSet
from dfs.messages.operations import Operation, SetClass
from dfs.rpc.codec import Message
from dfs.upgrade.levels import AT_REST

AGAIN_S = 0.25
STUCK_S = 60.0  # without progress, while jobs fail
_FREEZING = re.compile(rb"class-apply-[0-9a-f]{8}")

Progress = Callable[[Remaining], None]


async def listed(client: Client, *, counts: bool = False) -> Classes:
    found: Classes = await _call(client, ListClasses(counts))
    return found


async def available(client: Client, *, counts: bool = False) -> Classes:
    """Like `listed`, but raises Failure EBUSY in a cluster that has no classes yet."""
    if not await snapshots.has_level(client, AT_REST):
        raise Failure(Code.ERRNO, TOO_EARLY, errno=errno.EBUSY)
    return await listed(client, counts=counts)


async def names(client: Client) -> dict[int, str]:
    """Return the names of the classes by number; none in a cluster that has no classes yet."""
    found = (await listed(client)).classes if await snapshots.has_level(client, AT_REST) else ()
    return {one.number: one.name for one in found}


async def define(
    client: Client, one: StorageClass, caller: Credentials, *, creates: bool, force: bool = False
) -> ClassDefined:
    defined: ClassDefined = await _call(client, DefineClass(one, creates, caller, force))
    return defined


class Performer(Protocol):
    """A client, or a mount's backend."""

    async def perform(self, operation: Operation) -> Answer: ...


async def set_class(client: Performer, inode: int, number: int, caller: Credentials) -> None:
    """Give an inode and its chunks a class. If this ends early, repeating it finishes the work."""
    first_index = 0
    while True:
        answer = await client.perform(SetClass(inode, number, caller, first_index))
        assert isinstance(answer, ClassSet), answer
        if not (first_index := answer.next_index):
            return


async def freeze(client: Client) -> None:
    """Make all present chunks ready for packing, by a snapshot that is removed at once.

    Those that killed callers have left are removed too.
    """
    name = b"class-apply-" + client.shared.env.random.token(4).hex().encode()
    await snapshots.create(client, name)
    for one in (await snapshots.listed(client)).snapshots:
        if _FREEZING.fullmatch(one.name):
            with ignoring(errno.ENOENT):  # another caller was faster
                await snapshots.remove(client, one)


async def apply(
    client: Client, inodes: Sequence[int] | None, on_progress: Progress = lambda _: None
) -> Unapplied:
    """Return when the frozen chunks of these files, or with None all, have their classes' form.

    Packing an overlay releases its bases, which may then follow other files. So after any work
    there is a second pass.
    """
    some = tuple(inodes or ())
    firsts: list[Remaining] = []  # the first answer of each pass

    def note(left: Remaining) -> None:
        if left.unapplied is not None:
            firsts.append(left)
        on_progress(left)

    def request(below: int) -> ApplyClasses:
        return ApplyClasses(some, inodes is None, below)

    await _repeat(client, request, note)
    if not firsts:  # the leader is of an older release
        return Unapplied()
    if firsts[0].count:
        await _repeat(client, request, note)
    return firsts[-1].unapplied or Unapplied()


async def compact(
    client: Client, numbers: Sequence[int], on_progress: Progress = lambda _: None
) -> Remaining:
    """Return when the packs of these classes have no dead items, and their present code.

    The result has a `problem` if that cannot be done for now, and the `keepers` of removed data.
    """
    return await _repeat(client, lambda below: CompactClasses(tuple(numbers), below), on_progress)


async def _repeat(
    client: Client, ask: Callable[[int], Message], on_progress: Progress
) -> Remaining:
    """Raises Failure UNAVAILABLE if jobs fail and nothing moves."""
    clock = client.shared.env.clock
    before = Remaining(-1, 0, 0)
    since = clock.monotonic()
    while True:
        left: Remaining = await _call(client, ask(before.below))
        on_progress(left)
        if not left.count:
            return left
        if left.count != before.count or not left.problem:
            since = clock.monotonic()
        elif clock.monotonic() > since + STUCK_S:
            raise Failure(Code.UNAVAILABLE, left.problem)
        before = left
        await clock.sleep(AGAIN_S)


async def _call(client: Client, message: Message) -> Any:
    return await client.cluster_call(message, may_last=True)
