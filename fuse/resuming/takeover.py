"""Gives a new process the open files, locks and unwritten data of the last one.

The order matters. The last session keeps its locks and its nameless files only until somebody needs
a file that it owns. So these come first, and the data after them. What cannot be restored is never
passed over in silence: its handles fail with EIO until they are closed.
"""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from dfs.client import Client, OpenFile
from dfs.errors import Code, ignoring
from dfs.messages.common import ROOT, Credentials
from dfs.messages.locks import FileLocks
from dfs.upgrade.levels import OFFICE
from fuse.resuming import journal
from fuse.resuming.operations import HeldLocks, ResumableOperations
from fuse.resuming.state import Facts

log = logging.getLogger(__name__)


async def take_over(
    client: Client, directory: Path, facts: Facts, operations: ResumableOperations
) -> None:
    """Raises Failure while the cluster cannot be reached. It can then be repeated."""
    handles = {key[0]: facts.get(tuple[int, int], "handle", *key) for key in facts.keys("handle")}
    inodes = {one[0] for one in handles.values() if one} | journal.segments(directory).keys()
    sessions, held = client.shared.sessions, list[int]()
    for inode in sorted(inodes):
        with ignoring(errno.ENOENT):
            await sessions.open_inode(inode)
            held.append(inode)
    lost = await _inherit_locks(client, facts, operations)
    lost |= await replay(client, directory, facts, lambda inode: _forget(facts, handles, inode))
    for kind in ("failed", "kept"):
        for (inode,) in facts.keys(kind):
            lost.add(inode)
            _forget(facts, handles, inode)
            facts.put((kind, inode), None)
    for number, (inode, flags) in ((n, one) for n, one in handles.items() if one):
        if inode not in lost and inode in held:
            file = await client.open_file(inode, ROOT, write=bool(flags & os.O_ACCMODE))
            operations.restore(number, file, flags)
        else:
            log.error("inode %d: an open file is lost with the last process", inode)
            facts.put(("handle", number), None)
    for inode in held:
        sessions.close_inode(inode)


def _forget(facts: Facts, handles: dict[int, tuple[int, int] | None], inode: int) -> None:
    for number, handle in handles.items():
        if handle and handle[0] == inode:
            facts.put(("handle", number), None)


async def _inherit_locks(client: Client, facts: Facts, operations: ResumableOperations) -> set[int]:
    """Returns the files whose locks are lost."""
    found = {at: one for (at,) in facts.keys("locks") if (one := facts.get(HeldLocks, "locks", at))}
    before, lost = facts.get(int, *journal.SESSION), set(found)
    if before and client.shared.sessions.level >= OFFICE:
        with ignoring(errno.ENOLCK):
            locks = tuple(FileLocks(inode, False, held) for inode, (held, _) in found.items())
            await client.locking.inherit(before, locks)
            lost = set()
    for inode, (held, numbers) in found.items():
        for lock, number in zip(held, numbers, strict=True):
            if lost:
                facts.put(("handle", number), None)
            else:
                operations.locks.note(inode, number, lock)
        if lost:
            facts.put(("locks", inode), None)
    facts.put(journal.SESSION, client.session)
    return lost


async def replay(
    client: Client, directory: Path, facts: Facts, on_loss: Callable[[int], None] | None = None
) -> set[int]:
    """Write what the journal has, durably, and empty it. Returns the files that lost writes.

    Without `on_loss` no program can learn of a loss. Then a lack of space is raised.
    """
    lost = set[int]()
    for inode, paths in journal.segments(directory).items():
        is_whole = False
        with ignoring(*(Code.ERRNO,) if on_loss else (errno.ENOENT, errno.ESTALE, errno.EPERM)):
            file = await client.open_file(inode, ROOT, write=True)
            try:
                writes = (write for path in paths for write in journal.writes_in(path))
                is_whole = await _write_again(client, file, writes, facts)
            finally:
                await file.close()
        if not is_whole:
            log.error("inode %d: writes are lost that the last process had not passed on", inode)
            lost.add(inode)
            if on_loss:
                on_loss(inode)
        for path in paths:
            path.unlink()
        for kind in ("valid", "shifted"):
            facts.put((kind, inode), None)
    return lost


async def _write_again(
    client: Client, file: OpenFile, writes: Iterable[journal.Write], facts: Facts
) -> bool:
    """Returns whether the file has all of them now.

    If others have changed the file since, nothing of theirs is overwritten. Appends are then
    appended again, unless they are there. Two facts let a later process repeat this:

        ("valid", INODE)     until when the file has no changes but these
        ("shifted", INODE)   from which offset on appends have moved, and how far
    """
    leases, inode, is_whole, has_gap = client.shared.leases, file.inode, True, False
    await client.shared.rows.begin_write(inode)
    grant = leases.grant(inode)
    leases.end_write(inode)
    valid_ns = facts.get(int, "valid", inode) or facts.get(int, *journal.VALID) or 0
    shifts = dict(facts.get(list[tuple[int, int]], "shifted", inode) or ())
    is_untouched = not shifts and (await client.attributes(inode)).ctime_ns < valid_ns

    def goes_to(offset: int, expected: int, place: int) -> None:
        if place != expected:
            shifts[offset] = shifts.get(offset, 0) + place - expected
            facts.put(("shifted", inode), list(shifts.items()))

    for offset, data, uid, appends in writes:
        place = offset + sum(by for start, by in shifts.items() if appends and start <= offset)
        if is_untouched and grant is not None and leases.grant(inode) is grant:
            facts.put(("valid", inode), max(valid_ns, journal.valid_until_ns(client)))
            await file.write(offset, data, Credentials(uid, 0))
        elif has_gap or await file.read(place, len(data)) != data:
            has_gap, is_whole = appends, is_whole and appends
            if appends:
                await file.append(data, Credentials(uid, 0), partial(goes_to, offset, place))
    await file.sync()
    return is_whole
