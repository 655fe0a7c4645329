"""Whole trees on behalf of one user: what is in them, and removing them.

A tree is surveyed first, so a missing permission is found before anything has changed. It is then
removed name by name, from the bottom up. The trash keeps all of it for the full time.
"""

import errno
import stat
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import NoReturn

import trio

from dfs.client.tree import require
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring, os_failure
from dfs.files.removal import Removal, removing
from dfs.files.user_files import CHANGE, Files, is_errno, stamp_of
from dfs.files.walk import Item as Item
from dfs.files.walk import Walk
from dfs.messages.operations import Keep
from dfs.rules.namespace import flags
from dfs.rules.namespace.permissions import READ, sticky_forbids

NAMES_MAX = 250_000  # in one tree; the trash can hold four of these


class StoppedError(Exception):
    """The person has asked for the work to end."""


class HalfRemovedError(StoppedError):
    """The work has ended when a part of a tree was removed."""


class Progress:
    """How many names some work has found and finished, and whether it shall end."""

    def __init__(self) -> None:
        self.done = self.of = self.bytes = 0
        self.is_stopped = False

    async def check(self) -> None:
        """Let other tasks run. Raises StoppedError."""
        await trio.lowlevel.checkpoint()
        if self.is_stopped:
            raise StoppedError


async def walk(files: Files, top: Item, progress: Progress) -> AsyncGenerator[Item]:
    """Yield all names of a tree, each folder before what is in it. Raises EACCES and E2BIG."""
    yield top
    if top.is_folder:
        await progress.check()
    count = 1
    below = Walk(files, top.attributes, hidden="include", vanished="raise", junctions="enter")
    async for item in below:
        if (count := count + 1) > NAMES_MAX:
            raise os_failure(errno.E2BIG)
        yield item
        if item.is_hidden:
            below.prune()
        elif item.is_folder:
            await progress.check()


async def survey(
    files: Files, top: Item, progress: Progress, admit: Callable[[], None] = lambda: None
) -> list[Item]:
    """Return what `walk` yields. `admit` is called for each name, and may refuse it."""
    items = []
    async with aclosing(walk(files, top, progress)) as found:
        async for item in found:
            admit()
            memory_budget.take(
                memory_budget.ENTRY_BYTES + len(item.name) + len(item.attributes.acl)
            )
            items.append(item)
    return items


def must_read(files: Files, items: Sequence[Item]) -> None:
    """Raise EACCES unless the user may read all files of a surveyed tree."""
    for item in items:
        if stat.S_ISREG(item.attributes.mode) and not item.is_hidden:
            require(item.attributes, files.caller, READ, b"")


async def must_remove(files: Files, items: Sequence[Item]) -> None:
    """Raise EACCES or EPERM unless the user may remove all names of a surveyed tree."""
    folders = {item.attributes.inode: item.attributes for item in items if item.is_folder}
    folders[items[0].directory] = await files.attributes(items[0].directory)
    for item in items:
        above = folders[item.directory]
        require(above, files.caller, CHANGE, b"")
        is_fixed = (above.flags | item.attributes.flags) & flags.FIXED
        if is_fixed or sticky_forbids(above, item.attributes, files.caller):
            raise os_failure(errno.EPERM)
        if not item.is_folder and not item.is_hidden:
            await files.s3_rules.check_version(item.attributes.inode)


def must_be_older(items: Sequence[Item], time_ns: int) -> None:
    """Raise ESTALE if anything in a surveyed tree was added or changed after that time."""
    if any(item.attributes.ctime_ns > time_ns for item in items[1:]):
        raise os_failure(errno.ESTALE)


async def must_be_unchanged(files: Files, items: Sequence[Item]) -> None:
    """Raise ESTALE unless a tree has the same names and bytes as when it was surveyed."""
    top = items[0]
    now = await files.child(top.directory, top.name)
    if now is None:
        raise os_failure(errno.ESTALE)
    before = map(_state, items)
    async with aclosing(walk(files, top._replace(attributes=now), Progress())) as found:
        async for item in found:
            if _state(item) != next(before, None):
                raise os_failure(errno.ESTALE)
    if next(before, None) is not None:
        raise os_failure(errno.ESTALE)


def _state(item: Item) -> tuple[object, ...]:
    return item.directory, item.name, stamp_of(item.attributes)


async def remove(
    files: Files, items: Sequence[Item], progress: Progress, *, unchanged: bool = False
) -> None:
    """Remove a surveyed tree, and commit that. Raises StoppedError and HalfRemovedError.

    `unchanged`: raise ESTALE at a file that has changed since the survey.
    """
    await progress.check()
    began_ns = files.client.now_ns()
    for item in reversed(items[1:]):
        with ignoring(errno.ENOENT):
            await _remove(files, item, Keep.WITH_DIRECTORY, began_ns, unchanged=unchanged)
        progress.done += 1
        try:
            await progress.check()
        except StoppedError:
            await files.commit()
            raise HalfRemovedError from None
    await _remove(files, items[0], Keep.ALONE, began_ns, unchanged=unchanged)
    await files.commit()


async def _remove(files: Files, item: Item, keep: Keep, began_ns: int, *, unchanged: bool) -> None:
    try:
        await files.perform(removing(files, item, keep, began_ns, unchanged=unchanged))
    except Failure as failure:
        _give_up(failure)


def _give_up(failure: Failure) -> NoReturn:
    if is_errno(failure, errno.ENOTEMPTY):  # somebody has added a name since the listing
        raise os_failure(errno.ESTALE) from None
    raise failure


async def remove_whole(files: Files, top: Item) -> None:
    """Remove a tree of any size without a survey, and commit that."""
    await Removal(files, Keep.ALONE, fail=_give_up).run(top, top.name)
    await files.commit()
