"""Sets the storage class of existing trees, and has them packed.

Both keep no state, so if they end early, repeating the command finishes the work. A directory gets
its class before it is listed, so files that are created meanwhile inherit the new one.
"""

from __future__ import annotations

import errno
import signal
import stat
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import trio

from dfs.cli import output
from dfs.cli.outcome import Outcome
from dfs.cli.target import CommandSession
from dfs.client import classes
from dfs.client.tree import join, naming
from dfs.errors import Failure, ignoring
from dfs.messages.classes import INODES_MAX, Remaining
from dfs.messages.common import Attributes
from dfs.namespace.storage_classes import key_of

SET_AT_ONCE = 64  # files

Found = tuple[bytes, Attributes]


async def _walk(session: CommandSession, top: Found, outcome: Outcome) -> AsyncIterator[Found]:
    """Yield everything at and below `top`. A directory is listed after it was yielded."""
    yield top
    waiting = [top] if stat.S_ISDIR(top[1].mode) else []
    while waiting:
        path, directory = waiting.pop()
        try:
            async for entry in session.tree.entries(directory, path):
                found = join(path, entry.name), entry.attributes
                yield found
                if stat.S_ISDIR(entry.attributes.mode):
                    waiting.append(found)
        except Failure as failure:
            if failure.errno != errno.ENOENT:  # otherwise it was removed meanwhile
                outcome.fail(failure)


async def set_class(
    session: CommandSession, path: bytes, number: int, outcome: Outcome, *, recursive: bool
) -> None:
    """Give the class to one path. Failures go to `outcome`."""
    try:
        top = await session.tree.find(path)
    except Failure as failure:
        outcome.fail(failure)
        return
    batch, encrypted = [] if recursive else [(path, top)], 0
    if recursive:
        async for found in _walk(session, (path, top), outcome):
            batch.append(found)
            if len(batch) == SET_AT_ONCE or stat.S_ISDIR(found[1].mode):
                encrypted += await _set_all(session, batch, number, outcome)
                batch = []
    encrypted += await _set_all(session, batch, number, outcome)
    if encrypted and not key_of(number):
        text = f"the class of {output.counted(encrypted, 'path')} had a key, and this one has none"
        output.remark(f"warning: {text}: that data will be stored unencrypted")


async def _set_all(
    session: CommandSession, batch: list[Found], number: int, outcome: Outcome
) -> int:
    """Returns how many of them had a class with a key."""
    failures, had_key = list[Failure](), list[bool]()

    async def set_one(path: bytes, found: Attributes) -> None:
        try:
            with ignoring(errno.ENOENT), naming(path):
                await classes.set_class(session.client, found.inode, number, session.caller)
                had_key.append(bool(key_of(found.storage_class)))
                outcome.succeed()
        except Failure as failure:
            failures.append(failure)

    async with trio.open_nursery() as nursery:
        for found in batch:
            nursery.start_soon(set_one, *found)
    for failure in failures:
        outcome.fail(failure)
    return sum(had_key)


async def apply(session: CommandSession, path: bytes, outcome: Outcome) -> set[int] | None:
    """Bring a tree into the form of its classes. Returns their numbers; None for the root."""
    client, top = session.client, await session.tree.find(path)
    # These signals take effect afterwards, when the snapshot is removed again.
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        await classes.freeze(client)
    if top.inode == client.root_inode:
        with progress("applying", "chunk") as show:
            await classes.apply(client, None, show)
        return None
    numbers, batch, files = set[int](), list[int](), 0

    async def apply_batch() -> None:
        with progress(f"files {files - len(batch) + 1} to {files}", "chunk") as show:
            await classes.apply(client, batch, show)
        outcome.succeed()
        batch.clear()

    async for _, found in _walk(session, (path, top), outcome):
        if stat.S_ISREG(found.mode):
            numbers.add(found.storage_class)
            batch.append(found.inode)
            files += 1
        if len(batch) == INODES_MAX:
            await apply_batch()
    await apply_batch()
    return numbers


@contextmanager
def progress(doing: str, noun: str) -> Iterator[classes.Progress]:
    """Show what is left: in place on a terminal, and otherwise a line for each tenth."""
    is_terminal, most, shown_tenths, problem = sys.stderr.isatty(), 0, -1, ""

    def show(left: Remaining) -> None:
        nonlocal most, shown_tenths, problem
        if left.problem and left.problem != problem:
            _erase(is_terminal)
            output.remark(f"warning: {left.problem}; trying again")
        most, problem = max(most, left.bytes), left.problem
        if not left.bytes:  # the leader is still counting, or has finished
            return
        text = f"{doing}: {output.counted(left.count, noun)} with"
        text += f" {output.human_bytes(left.bytes)} to go"
        tenths = 10 * (most - left.bytes) // most
        if is_terminal:
            _erase(is_terminal, then=text)
        elif tenths > shown_tenths:
            shown_tenths = tenths
            output.remark(text)

    try:
        yield show
    finally:
        _erase(is_terminal)


def _erase(is_terminal: bool, then: str = "") -> None:
    if is_terminal:
        sys.stderr.write(f"\r\x1b[K{then}")
        sys.stderr.flush()
