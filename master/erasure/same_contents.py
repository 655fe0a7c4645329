"""Finds the originals and copies of erased files that share no chunks with them (X10).

A move that copies keeps size and mtime. Files that agree in both are reported, unless a sample of
their bytes differs. What cannot be read in time counts as equal, so no outage hides a copy.
"""

import hashlib
import stat
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from dfs.errors import Failure
from dfs.files.user_files import Files
from dfs.remote.crypt import contents
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.paths import base_name
from dfs.rules.namespace.records import Inode, key, key_number
from dfs.rules.namespace.tables import INODES
from master.erasure.copies import is_only_open
from master.erasure.names import History, every_value, paced
from master.state.snapshots import past

SAMPLE_BYTES = 64 << 10  # from each end of a file
READING_S = 3.0  # for all samples of one plan


class _State(NamedTuple):
    size_bytes: int
    mtime_ns: int


_Groups = dict[_State, dict[int, int]]  # the inodes that have had a state, with their birth times


async def with_same_contents(history: History, files: Files, taken: Collection[int]) -> list[int]:
    """Return the other inodes that may have the bytes of these, at any time."""
    own: _Groups = defaultdict(dict)
    async for inode in paced(taken):
        async for _, value in every_value(history.tables, INODES, inode):
            row = Inode.decode(inode, value)
            if stat.S_ISREG(row.mode) and row.size_bytes:
                own[_State(row.size_bytes, row.mtime_ns)][inode] = row.btime_ns
    if not own:
        return []
    others = await _with_same_state(history, own, taken)
    await _drop_other_names(history, own, others)
    with files.env.clock.move_on_after(READING_S):
        for state, inodes in others.items():
            await _drop_other_bytes(history, files, state, own[state], inodes)
    return [inode for inodes in others.values() for inode in inodes]


async def _with_same_state(history: History, own: _Groups, taken: Collection[int]) -> _Groups:
    youngest_ns = {state: max(inodes.values()) for state, inodes in own.items()}
    found: _Groups = defaultdict(dict)
    async for at, value in every_value(history.tables, INODES):
        row = Inode.decode(key_number(at), value)
        state = _State(row.size_bytes, row.mtime_ns)
        if state not in own or row.number in taken or not stat.S_ISREG(row.mode):
            continue
        is_either_a_copy = row.mtime_ns < max(row.btime_ns, youngest_ns[state])
        if is_either_a_copy and not is_only_open(history, row.number):
            found[state][row.number] = row.btime_ns
    return found


async def _drop_other_names(history: History, own: _Groups, others: _Groups) -> None:
    """Too many files from an archive have the same whole second, so these need the same name."""
    states = [state for state in others if not state.mtime_ns % 10**9]
    paths = await history.paths_of(one for state in states for one in own[state] | others[state])
    for state in states:
        names = {base_name(paths[one]) for one in own[state]}
        for inode in [one for one in others[state] if base_name(paths[one]) not in names]:
            del others[state][inode]


async def _drop_other_bytes(
    history: History, files: Files, state: _State, own: Collection[int], others: dict[int, int]
) -> None:
    if not others:
        return
    samples = {await _sample(history, files, inode, state) async for inode in paced(own)}
    async for inode in paced(() if None in samples else others):
        sample = await _sample(history, files, inode, state)
        if sample is not None and sample not in samples:
            del others[inode]


async def _sample(history: History, files: Files, inode: int, state: _State) -> bytes | None:
    """Return a hash of the file's ends as they were in that state; None if that says nothing."""
    with suppress(Failure):
        file = await files.open(await _number_in_state(history, inode, state))
        try:
            start = bytes(await file.read(0, SAMPLE_BYTES))
            end = bytes(await file.read(max(0, state.size_bytes - SAMPLE_BYTES), SAMPLE_BYTES))
            now = await files.attributes(file.inode)
        finally:
            await file.close()
        # In an encrypted folder, each copy may have other bytes.
        if (now.size_bytes, now.mtime_ns) == state and not start.startswith(contents.VERSION):
            return hashlib.sha256(start + end).digest()
    return None


async def _number_in_state(history: History, inode: int, state: _State) -> int:
    """Return the inode's number in a snapshot that has it in that state, or else its own."""
    for snapshot in await history.snapshots_with([inode]):
        value = past.AsOf(history.tables, snapshot.number).get(INODES, key(inode))
        row = Inode.decode(inode, value) if value and snapshot.shown else None
        if row is not None and (row.size_bytes, row.mtime_ns) == state:
            return snapshot_inodes.in_slot(snapshot.slot, inode)
    return inode
