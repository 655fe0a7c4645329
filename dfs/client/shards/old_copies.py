"""Finds what moves have left of a path in other shards, so that an erasure takes that too.

An old copy has the names that the volume had when it moved. A file that was renamed since is not
found by its new path, so the erasure's report names the old copies.
"""

import errno
from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from dfs.client.client import Client
from dfs.client.paging import entries_of
from dfs.client.shards import moves
from dfs.client.shards.moves import VERSIONS, VOLUME, Move, Stage, path_in
from dfs.client.shards.places import Places
from dfs.client.tree import Tree
from dfs.errors import ignoring, quoted
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.rules.namespace.shard_inodes import shard_of


class Twin(NamedTuple):
    """`own_path` in that shard's inode 1 has what `path` had before a move."""

    path: bytes
    shard: int
    own_path: bytes


class OldCopies:
    """The moves of a cluster. Each comes with its volume's path now, and then with the old one."""

    def __init__(self, found: Sequence[tuple[Move, bytes]], shards: Sequence[int]) -> None:
        self._found, self._shards = found, shards

    @classmethod
    async def of(cls, client: Client, known: Places) -> OldCopies:
        records = [
            one for one in await moves.listed(client) if shard_of(one.source) in client.shards
        ]
        next_roots = {one.source: one.target for one in records if one.is_decided}
        found = []
        for move in records:
            root = move.source
            for _ in records:
                root = next_roots.get(root, root)
            path = await _path_of(client, known, root)
            found += [(move, one) for one in dict.fromkeys((path, move.path)) if one]
        return cls(found, client.shards)

    def refusal(self, paths: Sequence[bytes]) -> str:
        """A file that is erased in the middle of a move could come back with the copy."""
        for move, top in self._found:
            if move.is_unfinished and any(_rest(top, path) is not None for path in paths):
                text = f"nothing was erased: {quoted(top)} is being moved to shard {move.shard}"
                return f"{text}. Finish that, or abort it, with `dfs volume move`"
        return ""

    def restore_hint(self, path: bytes) -> str:
        """Say how to restore what a path has lost before its volume moved; "" if none has."""
        for move, top in sorted(self._found, key=lambda one: -one[0].attempt):
            shard = shard_of(move.source)
            for above in (top,) if shard else (top, move.old_path):
                if move.stage is Stage.DONE and path.startswith(above + b"/"):
                    old = quoted(move.old_path + path.removeprefix(above))
                    how = "its client.toml and a directory" if shard else "a directory"
                    return (
                        f"what was removed before the volume moved is in shard {shard}: run"
                        f" `dfs trash restore {old} --to DIR` with {how} there, then `dfs cp -p`"
                    )
        return ""

    def twins(self, paths: Sequence[bytes]) -> Iterator[Twin]:
        for (move, top), path in product(self._found, paths):
            if (rest := _rest(top, path)) is None:
                continue
            if move.is_decided:
                yield Twin(path, shard_of(move.source), move.old_path + rest)
            # What an aborted move to shard 0 has copied may be in the trash or in snapshots.
            if shard_of(move.source):
                yield Twin(path, 0, path_in(move.source, VOLUME) + rest)
            # So may old versions, in the target of any attempt.
            for part, shard in product(move.all_buckets, self._shards):
                if (key := _rest(top + part.inside, path)) is not None:
                    yield Twin(path, shard, path_in(move.source, VERSIONS, part.name) + key)

    async def forgotten_in(self, shard: Client, roots: Sequence[int]) -> list[bytes]:
        """Return where one of these trees has S3's versions of a move without a record."""
        top = await Tree(shard, ROOT).find_or_none(moves.TOP)
        names = [] if top is None else [one.name async for one in entries_of(shard, top.inode)]
        known = {b"%d" % move.source for move, _ in self._found}
        paths = [path_in(int(one), VERSIONS) for one in names if one.isdigit() and one not in known]
        trees = [Tree(shard, ROOT, root) for root in roots]
        found = [path for path, tree in product(paths, trees) if await tree.find_or_none(path)]
        return list(dict.fromkeys(found))

    def paths_in(self, shard: int) -> dict[bytes, bytes]:
        """Return the present paths of the volumes that have left a shard, by their old ones."""
        left = (one for one in reversed(self._found) if one[0].is_decided)
        return {move.old_path: top for move, top in left if shard_of(move.source) == shard}

    def kept_in_shard_0(self) -> list[bytes]:
        """Return the paths of old copies there. Those of other shards are detached volumes."""
        kept = (move for move, _ in self._found if move.stage is Stage.DONE)
        return list(dict.fromkeys(one.old_path for one in kept if not shard_of(one.source)))


async def _path_of(client: Client, known: Places, root: int) -> bytes:
    if shard_of(root) or not root:
        return known.paths.get(root, b"")
    with ignoring(errno.ENOENT):
        return (await moves.places_to(client.first_client, root, ROOT_INODE))[-1].path
    return b""


def _rest(top: bytes, path: bytes) -> bytes | None:
    """Return the part of a path below a directory; b"" if it covers all, None if nothing."""
    path = path.rstrip(b"/")
    if (top + b"/").startswith(path + b"/"):
        return b""
    return path.removeprefix(top) if path.startswith(top + b"/") else None
