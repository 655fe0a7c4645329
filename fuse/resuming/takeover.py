"""Gives a new process the open files, locks and unwritten data of the last one.

The order matters. Locks and nameless files come first, since writing ends the last session. If it
has ended already, the masters still have a record of them, the session's *remains*
(`docs/internals/replay.md`). Writes that cannot be repeated are saved aside. What cannot be
restored is never passed over in silence: its handles fail with EIO until they are closed.
"""

import errno
import logging
import os
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from dfs.client import Client, OpenFile
from dfs.client.replay.journal import Origin, Write
from dfs.client.replay.repetition import CHANGED, LOCK_LOST, Unapplied
from dfs.client.replay.rescue import Circumstances, Rescue
from dfs.errors import Code, ignoring
from dfs.messages.common import ROOT, Credentials, Done
from dfs.messages.locks import FileLocks
from dfs.messages.remains import DropRemains, Inherit, Inherited, Predecessor
from dfs.rules.levels import REMAINS
from fuse.resuming import journal
from fuse.resuming.operations import HeldLocks, ResumableOperations
from fuse.resuming.state import Facts, Wanted

log = logging.getLogger(__name__)

ANY_SEQUENCE = 2**56  # the last process's numbers are not recorded


async def take_over(
    client: Client, directory: Path, facts: Facts, operations: ResumableOperations
) -> None:
    """Restore the previous process's state. May be repeated if it raises Failure."""
    handles = {key[0]: facts.get(tuple[int, int], "handle", *key) for key in facts.keys("handle")}
    inodes = {one[0] for one in handles.values() if one} | journal.segments(directory).keys()
    sessions, held = client.shared.sessions, list[int]()
    for inode in sorted(inodes):
        with ignoring(errno.ENOENT):
            await sessions.open_inode(inode)
            held.append(inode)
    lost = await _inherit_locks(client, facts, operations)
    _bar_files(directory, facts, handles)
    lost |= await replay(client, directory, facts, lambda inode: _forget(facts, handles, inode))
    for kind in ("failed", "kept", "barred file"):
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
    for (number,) in facts.keys("opener"):
        if not facts.get(tuple[int, int], "handle", number):
            facts.put(("opener", number), None)
    for inode in held:
        sessions.close_inode(inode)


def _forget(facts: Facts, handles: dict[int, tuple[int, int] | None], inode: int) -> None:
    for number, handle in handles.items():
        if handle and handle[0] == inode:
            facts.put(("handle", number), None)


def _opener(facts: Facts, handle: int) -> int:
    return facts.get(int, "opener", handle) or 0


def _bar_files(directory: Path, facts: Facts, handles: dict[int, tuple[int, int] | None]) -> None:
    """Note the files that a lost lock may have guarded (J12 in `docs/internals/replay.md`).

    Two facts let a later process go on with that:

        ("barred", UID)          this user has lost an exclusive lock
        ("barred file", INODE)   such a user has written to the file, or has it open for writing
    """
    if not (barred := [uid for (uid,) in facts.keys("barred")]):
        return
    for number, (inode, flags) in ((n, one) for n, one in handles.items() if one):
        if flags & os.O_ACCMODE and _opener(facts, number) in barred:
            facts.put(("barred file", inode), True)
    for inode, paths in journal.segments(directory).items():
        if any(write.uid in barred for path in paths for write in journal.writes_in(path)):
            facts.put(("barred file", inode), True)
    for uid in barred:
        facts.put(("barred", uid), None)


async def _inherit_locks(client: Client, facts: Facts, operations: ResumableOperations) -> set[int]:
    """Take over the previous process's locks. Returns the files whose locks are lost."""
    found = {at: one for (at,) in facts.keys("locks") if (one := facts.get(HeldLocks, "locks", at))}
    before, lost = facts.get(int, *journal.SESSION), set(found)
    if before:
        locks = tuple(FileLocks(inode, False, held) for inode, (held, _) in found.items())
        lost = await _inherited(client, before, locks)
    for inode, (held, numbers) in found.items():
        for lock, number in zip(held, numbers, strict=True):
            if inode in lost:
                if lock.exclusive:
                    facts.put(("barred", _opener(facts, number)), True)
                facts.put(("handle", number), None)
            else:
                operations.locks.note(inode, number, lock)
        if inode in lost:
            facts.put(("locks", inode), None)
    facts.put(journal.SESSION, client.session)
    return lost


async def _inherited(client: Client, before: int, locks: tuple[FileLocks, ...]) -> set[int]:
    """Get the locks from the last session or its remains. Returns the files that lack them."""
    with ignoring(errno.ENOLCK):
        await client.locking.inherit(before, locks)
        return set()
    lost = {one.inode for one in locks}
    if client.level >= REMAINS:
        with ignoring(errno.ENOENT):
            message = Inherit(client.session, (Predecessor(before, ANY_SEQUENCE),), locks)
            lost = set((await client.shared.leader.call(message, Inherited)).lost_locks)
            client.locking.adopt(tuple(one for one in locks if one.inode not in lost))
            await client.shared.leader.call(DropRemains((before,)), Done)
    return lost


async def save_aside(client: Client, directory: Path, reason: str) -> None:
    """Save all writes of the journal in a rescue folder, and empty it."""
    for inode, paths in journal.segments(directory).items():
        await _rescue(client, directory, inode, paths, reason)
        for path in paths:
            path.unlink()


async def _rescue(client: Client, state: Path, inode: int, paths: list[Path], reason: str) -> None:
    """Save a file's writes in a rescue folder in the volume's root: its directory is unknown."""
    top = Wanted.read(state).inode
    rescue = Rescue(client, os.uname().nodename, Circumstances({inode: Origin(top)}, {}), top)
    writes = (write for path in paths for write in journal.writes_in(path))
    await rescue.run(
        Unapplied(Write(inode, at, at + len(data), data, Credentials(uid, 0)), reason)
        for at, data, uid, _ in writes
    )
    where = ", ".join(rescue.folders.values()) or "no folder"
    log.error("inode %d: writes are not applied, since %s; saved in: %s", inode, reason, where)


async def replay(
    client: Client, directory: Path, facts: Facts, on_loss: Callable[[int], None] | None = None
) -> set[int]:
    """Write what the journal has, durably, and empty it. Returns the files that lost writes.

    Without `on_loss` no program can learn of a loss. Then a lack of space is raised.
    """
    lost = set[int]()
    for inode, paths in journal.segments(directory).items():
        is_whole, is_barred = False, facts.get(bool, "barred file", inode)
        with ignoring(*(Code.ERRNO,) if on_loss else (errno.ENOENT, errno.ESTALE, errno.EPERM)):
            is_whole = not is_barred and await _replay_file(client, inode, paths, facts)
        if not is_whole:
            await _rescue(client, directory, inode, paths, LOCK_LOST if is_barred else CHANGED)
            lost.add(inode)
            if on_loss:
                on_loss(inode)
        for path in paths:
            path.unlink()
        for kind in ("valid", "shifted"):
            facts.put((kind, inode), None)
    return lost


async def _replay_file(client: Client, inode: int, paths: list[Path], facts: Facts) -> bool:
    file = await client.open_file(inode, ROOT, write=True)
    try:
        writes = (write for path in paths for write in journal.writes_in(path))
        return await _write_again(client, file, writes, facts)
    finally:
        await file.close()


async def _write_again(
    client: Client, file: OpenFile, writes: Iterable[journal.Write], facts: Facts
) -> bool:
    """Repeat a file's journaled writes. Returns whether the file has all of them now.

    If others have changed the file since, nothing of theirs is overwritten. Appends are then
    appended again, unless they are there. Two facts let a later process repeat this:

        ("valid", INODE)     until when the file has no changes but these
        ("shifted", INODE)   from which offset on appends have moved, and how far
    """
    leases, inode, is_whole, has_gap = client.shared.leases, file.inode, True, False
    await client.shared.rows.begin_write(inode)
    grant = leases.grant(inode)
    leases.writes.end(inode)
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
