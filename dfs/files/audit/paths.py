"""Turns the paths in a shard's records into those of the whole namespace.

A shard's masters know only paths from its own inode 1. A record gets the path that its volume has
now, also if that has moved to another shard. Without a junction it begins with the shard, as
`shard 1:/name-1a2b3c4d/file`.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.shards import places
from dfs.client.shards.old_copies import OldCopies
from dfs.client.shards.places import Places
from dfs.files.audit.records import Record, path_text


class VolumePaths:
    """The paths of one shard's volumes. `whole` is a client of all shards."""

    def __init__(self, whole: Client, shard: Client) -> None:
        self._whole, self._shard = whole, shard
        self._tops: dict[str, str] = {}  # by the name in the shard's inode 1

    def forget(self) -> None:
        self._tops = {}

    async def of(self, records: Sequence[Record]) -> list[Record]:
        if self._shard is self._whole.first_client:
            return list(records)
        paths = (path for one in records for path in (one.path, one.to))
        names = dict.fromkeys(path.split("/")[1] for path in paths if path.startswith("/"))
        if any(name not in self._tops for name in names):
            await self._learn()
        for name in names:
            self._tops.setdefault(name, f"shard {self._shard.shard}:/{name}")
        shard = self._shard.shard
        return [
            replace(one, path=self._path(one.path), to=self._path(one.to), shard=shard)
            for one in records
        ]

    async def _learn(self) -> None:
        known = await Places.of(self._whole)
        paths, old_copies = known.paths, await OldCopies.of(self._whole, known)
        for own_path, path in old_copies.paths_in(self._shard.shard).items():
            self._tops[path_text(own_path[1:])] = path_text(path)
        for name, root in (await places.volume_roots(self._shard)).items():
            if root in paths:
                self._tops[path_text(name)] = path_text(paths[root])

    def _path(self, own: str) -> str:
        if not own.startswith("/"):
            return own
        name, slash, rest = own[1:].partition("/")
        return self._tops[name] + slash + rest
