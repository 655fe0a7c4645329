"""Decides the permissions of what is new to the cluster, but may be an old file (D11). Pure.

A file that is known to be a synced one, and cannot be moved, gets that one's permissions. A file
that was renamed and then saved by a temporary name looks like a removal and a new file. So while a
private file is missing, every new one becomes as private. The steps are recorded before any upload
or removal of the same plan.
"""

from collections.abc import Iterator
from functools import reduce

from dfs.remote.drive.file_moves import FileMoves, Seen
from dfs.remote.drive.nodes import LOCAL, REMOTE, Pair, Place, stricter
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import At, Inherit
from dfs.remote.sync_protocol.messages import Permissions


def inherited(state: State, dirty: list[Seen], moves: FileMoves) -> Iterator[Inherit]:
    """Yield the steps for the new local files and folders."""
    missing = list(_missing_before_upload(state, dirty))
    known = set[Place]()
    for seen in moves.departures:
        if seen.synced is None or seen.has_synced_file(LOCAL):
            continue
        original = seen.synced.remote
        if seen.remote is not None and seen.has_synced_file(REMOTE):
            original = seen.remote  # its mode may be new
        if found := moves.new_name(LOCAL, seen.synced):
            known.add(found.at.local)
            yield from _restrict(state, found.at, original.permissions)
        elif not original.has_usual_readers:
            is_missing = seen.local is None or seen.local.key
            if is_missing and is_private(state, original.permissions, seen.at.pair):
                missing.append(original.permissions)
    folders = list(_missing_folders(state))
    if not missing and not folders:
        return
    strictest = reduce(stricter, missing) if missing else None
    for at, node in moves.arrivals(LOCAL):
        if node.key:
            possible = [mode for pair, mode in folders if _may_be_folder(state, node.key, pair)]
            if possible:
                yield from _restrict(state, at, reduce(stricter, possible))
        elif strictest and at.local not in known and state.synced(at.spot) is None:
            yield from _restrict(state, at, strictest)


def _restrict(state: State, at: At, permissions: Permissions) -> Iterator[Inherit]:
    noted = state.note(at.local).permissions
    wanted = stricter(noted or permissions, permissions)
    if wanted != noted:
        yield Inherit(at, wanted)


def is_private(state: State, permissions: Permissions, parent: int) -> bool:
    """Whether some people may not read it who could read a new file beside it."""
    mode, gid = permissions
    folder = state.pairs[parent].permissions if parent in state.pairs else None
    folder_mode, folder_gid = folder or (0o755, gid)
    if not mode & 0o040:
        return True
    return not mode & 0o004 and bool(folder_mode & 0o001 or gid != folder_gid)


def _missing_before_upload(state: State, dirty: list[Seen]) -> Iterator[Permissions]:
    for at, local, _, synced in dirty:
        if local is None and synced is None and at.local in state.local.unsure:
            noted = state.note(at.local).permissions
            if noted and is_private(state, noted, at.pair):
                yield noted


def _missing_folders(state: State) -> Iterator[tuple[Pair, Permissions]]:
    detached = (one for key in state.local.detached for one in state.local.below(key))
    for key in (*state.dirty_pairs, *filter(None, map(state.paired[LOCAL].get, detached))):
        pair = state.pairs[key]
        remote = state.remote.folders.get(pair.keys[REMOTE])
        is_present = state.local.is_attached(pair.keys[LOCAL]) and not _successor(state, pair)
        if is_present or (remote and remote.has_usual_readers):
            continue
        permissions = remote.permissions if remote else pair.permissions
        if permissions and is_private(state, permissions, pair.home[0]):
            yield pair, permissions


def _successor(state: State, pair: Pair) -> int:
    """Return the new local folder, perhaps a copy, that has taken a synced one's name, or 0."""
    parent = state.pairs.get(pair.home[0])
    node = state.local.get(Place((parent.keys[LOCAL], pair.home[1]))) if parent else None
    return node.key if node and node.key not in state.paired[LOCAL] else 0


def _may_be_folder(state: State, new: int, missing: Pair) -> bool:
    """Whether a new local folder may be the missing one, or a copy of it."""
    if state.local.is_attached(missing.keys[LOCAL]) and new != _successor(state, missing):
        return False
    if not (state.local.folders[new].birth and missing.identity[1]):
        return True
    return not set(state.local.names(new)).isdisjoint(state.remote.names(missing.keys[REMOTE]))
