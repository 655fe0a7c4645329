"""Brings a disk's index of headers up to date. `header_index` has the rules.

The header with which a replica comes to rest is not synced. One sync of the file system makes all
of them durable, without a visit to each file. Replicas that are busy wait for the next update.
"""

import logging
from collections.abc import Iterator
from functools import partial

from chunkserver.disk.chunk_queues import ChunkQueues
from chunkserver.disk.datadir import DataDir
from dfs.errors import Failure
from dfs.runtime import Env

log = logging.getLogger(__name__)

_TURNS_AT_ONCE = 256


async def update_index(env: Env, directory: DataDir, turns: ChunkQueues, *, at_least: int) -> None:
    """Update the index if so many records are due. Errors are logged. One call at a time."""
    index = directory.index
    is_due = len(index.pending) + len(index.obsolete) >= at_least and not index.is_given_up
    if not is_due or not directory.writable or directory.is_missing or directory.health.is_stuck:
        return
    try:
        await _erase_obsolete(directory, turns)
        if index.pending:
            await _add_pending(env, directory, turns)
    except (OSError, Failure) as error:
        log.info("%s: the index %s is not up to date: %s", env.name, index.path, error)


async def _erase_obsolete(directory: DataDir, turns: ChunkQueues) -> None:
    index = directory.index
    for handles in _in_portions(list(index.obsolete)):
        with turns.enter_idle(handles) as idle:
            obsolete = [handle for handle in idle if handle in index.obsolete and handle in index]
            await directory.run(partial(index.erase_records, obsolete), waits=True)


async def _add_pending(env: Env, directory: DataDir, turns: ChunkQueues) -> None:
    index = directory.index
    headers = index.pending.copy()
    # Not in the lane: on a shared file system, its time and errors may be those of other programs.
    sync = partial(env.disk.sync_file_system, directory.path)
    try:
        await env.run_abandonable(sync, directory.path)
    except OSError:  # the next sync would succeed, whether or not these headers are on the disk
        for handle in headers:
            index.pending.pop(handle, None)
        raise
    await directory.run(index.create_file, waits=True)
    for handles in _in_portions(list(headers)):
        directory.must_be_writable()
        with turns.enter_idle(handles) as idle:
            durable = [headers[handle] for handle in idle]
            await directory.run(partial(index.add, durable), waits=True)
    await directory.run(index.sync, waits=True)


def _in_portions(handles: list[int]) -> Iterator[list[int]]:
    for first in range(0, len(handles), _TURNS_AT_ONCE):
        yield handles[first : first + _TURNS_AT_ONCE]
