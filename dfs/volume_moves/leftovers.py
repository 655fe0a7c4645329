"""Aborts a move, and removes the copy that is not the volume.

Invariant: no copy is removed that clients may have written to since it was made, other than by
`discard`. After an old dump was loaded, a record may be wrong about that. So the copy's own mark
decides. Its hold does not: that may be one of a later move, of which it is the source.

An abort may stall while a later move runs. So it looks up what it will remove, then confirms its
record, and then works on those inodes. The masters refuse its holds, and keep a later move's mark.
"""

import errno

from msgspec.structs import replace

from dfs.admin import junctions, volumes
from dfs.admin.operator import Operator
from dfs.client import Client
from dfs.client.shards import moves, places
from dfs.client.shards.crossings import why_unusable
from dfs.client.shards.moves import VERSIONS, Move, Stage, path_in
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.gateway.s3.store.sections import Sections
from dfs.messages.common import ROOT
from dfs.messages.shards import Hold
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.namespace.junctions import COMPARED, INCOMPLETE, MOVED
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import buckets, checks, switching
from dfs.volume_moves.checks import refusal
from dfs.volume_moves.sides import Side


async def abort(session: Operator, path: bytes) -> Move:
    """Make the original of a moving volume writable again, and remove the copy. Raises Failure.

    A move that is decided can be aborted only if its copy is lost, or shard 0 has forgotten its
    end. In that case the copy stays, detached.
    """
    router, root = session.client, await checks.root_at(session, path)
    move = await checks.record_about(router, root)
    is_stuck = move is not None and (
        await is_lost(router, move) or await has_been_in_use(router, move)
    )
    old = await volumes.find(router, move.source if move and is_stuck else root)
    is_discarded = is_stuck and move is not None and move.stage is Stage.DISCARDED
    if is_discarded or (old is not None and old.hold is Hold.DISCARDED):
        raise refusal(f"the old copy of {quoted(path)} is discarded: restore it from a backup")
    if move is not None and is_stuck:
        await switching.exchange(router, move, move.target, move.source)
    elif move is not None and move.is_decided and move.is_unfinished:
        text = f"it is too late to abort: repeat `dfs volume move` to shard {move.shard}"
        raise refusal(text)
    elif move is None or move.is_decided:
        move = await _unrecorded(router, root, path, move)
    return await give_up(router, move)


async def _unrecorded(router: Client, root: int, path: bytes, known: Move | None) -> Move:
    """Return a record for a move that shard 0 has forgotten."""
    shard = await router.client_of(root)
    status = await volumes.find(shard, root)
    if not (status and status.hold) and await why_unusable(shard, root) != MOVED:
        raise refusal(f"{quoted(path)} is not being moved")
    names = await checks.places_of(router, root)
    parts = await buckets.parts_of(router, root, names, with_versions=True)
    before = known if known is not None and known.source == root else None
    move = await checks.next_attempt(router, root, shard.shard, before)
    return await switching.store(router, before, replace(move, buckets=tuple(parts)))


async def is_lost(router: Client, move: Move) -> bool:
    """Whether the move is decided, but its copy is missing, or lacks what it should have by now."""
    if not move.is_decided:
        return False
    shard = await router.client_of(move.target)
    with ignoring(errno.ENOENT):
        if (await shard.attributes(move.target)).nlink:
            why = await why_unusable(shard, move.target)
            return why == INCOMPLETE or (why == COMPARED and move.stage is not Stage.SWITCHING)
    return True


async def has_been_in_use(router: Client, move: Move) -> bool:
    """Whether the copy was released although the record is at `SWITCHING`, as in an old dump."""
    if move.stage is not Stage.SWITCHING:
        return False
    target = await Side.of(router, move.shard)
    if await why_unusable(target.client, move.target) == COMPARED:
        return False
    try:
        await target.hold(move.target, move.attempt, Hold.CLOSING, confirms=True)
    except Failure as failure:
        if failure.errno != errno.ESTALE:
            raise
        await moves.confirm(router, move)  # or another command has just finished the move
        return True
    return False


async def give_up(router: Client, move: Move) -> Move:
    """Abort a move whose record is still this one."""
    move = await release_source(router, move)
    await remove_copy(router, move)
    return move


async def release_source(router: Client, move: Move) -> Move:
    attempt = max(router.now_ns(), move.attempt + 1)
    move = await switching.store(router, move, replace(move, stage=Stage.ABORTED, attempt=attempt))
    source = await Side.of(router, shard_of(move.source))
    await buckets.give_back(router, source, move)
    await source.hold(move.source, attempt, Hold.NONE)
    if await why_unusable(source.client, move.source) == MOVED:
        await source.mark(move.source, b"")
    return move


async def remove_copy(router: Client, move: Move) -> None:
    """Remove what an aborted move has made, unless that has been in use."""
    if move.shard not in router.shards or move.shard == shard_of(move.source):
        return
    target = await Side.of(router, move.shard)
    copy = await target.tree.find_or_none(move.new_path)
    versions = await target.tree.find_or_none(path_in(move.source, VERSIONS))
    await moves.confirm(router, move)
    if copy is not None and await _was_never_used(router, target, move, copy.inode):
        await target.mark(copy.inode, INCOMPLETE)
        await target.hold(copy.inode, move.attempt, Hold.NONE)
        with ignoring(errno.ENOENT):
            await target.client.cluster_call(SetVolume(copy.inode, VolumeStep.REMOVE))
        await target.remove_found(move.new_path, copy)
    await target.remove_found(path_in(move.source, VERSIONS), versions)


async def _was_never_used(router: Client, target: Side, move: Move, root: int) -> bool:
    if not move.shard:  # the record has been restored together with it
        return True
    if await places.junction_of(router, root):
        return False
    if await why_unusable(target.client, root) in (INCOMPLETE, COMPARED):
        return True
    is_empty = not (await target.client.entries_after(root, b"", 1, b""))[0]
    return is_empty and await volumes.find(target.client, root) is None  # it has no mark yet


async def discard(session: Operator, root: int) -> None:
    """Remove the old copy that a finished move has left, with its trash. Raises Failure.

    In shard 0 its empty root stays, by which erasures find what snapshots still have of it. In any
    shard the root stays held, since a program or a mount may still be in it.
    """
    router, began_ns = session.client, session.client.now_ns()  # below that of a later abort
    if session.caller.uid != 0:
        raise Failure(Code.ERRNO, "only root discards a volume", errno=errno.EPERM)
    known = next((one for one in await moves.listed(router) if one.source == root), None)
    move = await _must_be_old_copy(router, root, known)
    source, attempt = await Side.of(router, shard_of(root)), max(began_ns, move.attempt)
    if (old := await source.tree.find_or_none(move.old_path)) is not None:
        await source.hold(root, attempt, Hold.DISCARDED)
        await source.end_trash(old)
        await source.empty(old)
    await source.remove(path_in(root, VERSIONS))
    for part in move.buckets:
        section, _ = buckets.section_of(part, root, part.directory)
        await Sections(router.shared.env, router).remove(section)
    if shard_of(root):
        await junctions.remove_root(source.client, root, ROOT)
    else:
        await source.client.cluster_call(SetVolume(root, VolumeStep.REMOVE))
    await source.client.commit()
    await switching.store(router, known, replace(move, stage=Stage.DISCARDED))


async def _must_be_old_copy(router: Client, root: int, move: Move | None) -> Move:
    no_copy = refusal(f"{root} is no old copy of a volume: `dfs volume list` shows them")
    if shard_of(root) not in router.shards or (move is None and not shard_of(root)):
        raise no_copy
    if shard_of(root) and await places.junction_of(router, root):
        raise no_copy
    if move is not None and move.is_decided:
        if move.is_unfinished:
            raise refusal(f"its move is unfinished: repeat `dfs volume move` to shard {move.shard}")
        is_attached = shard_of(move.target) and await places.junction_of(router, move.target)
        if is_attached and await is_lost(router, move):
            raise refusal("the new copy is lost: `dfs volume move --abort` brings this one back")
        return move
    shard = await router.client_of(root)
    for name, one in (await places.volume_roots(shard)).items() if shard.shard else ():
        if one == root and await why_unusable(shard, root) == MOVED:  # shard 0 has forgotten it
            path = move.path if move else b""
            return Move(root, shard.shard, 0, Stage.DONE, path, b"/" + name, b"")
    raise no_copy
