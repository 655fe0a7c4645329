"""Where the old versions and the uploads of a bucket lie: in the shard of their objects (S8).

A *section* is the part of a bucket that lies below one directory of one shard, its *top*. Its
records are in a folder of that shard's own `/.dfs-s3/buckets`, and have keys from that top on:

    NAME        in shard 0: the bucket's directory, beside the bucket's settings
    NAME@TOP    in another shard: the bucket's directory, or a volume below that

There `settings` is a `Top` as JSON, by which an erasure finds the records of a path. The number in
the name keeps a later bucket of that name from getting them.
"""

import errno
import stat
from typing import NamedTuple

import msgspec

from dfs.client import Client
from dfs.client.shards.volume_index import VolumeIndex, may_have_junctions
from dfs.errors import ignoring
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.files import Files
from dfs.messages.common import ROOT
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Env

BUCKETS, SETTINGS = "buckets", "settings"


class Top(msgspec.Struct):
    directory: int


class Section(NamedTuple):
    """`prefix` is the key of `top` with its slash; "" for the bucket's own directory."""

    bucket: str
    top: int
    prefix: str = ""

    @property
    def shard(self) -> int:
        return shard_of(self.top)

    @property
    def name(self) -> str:
        return f"{self.bucket}@{self.top}" if self.shard else self.bucket


class Sections:
    """Finds the sections of buckets. A bucket is given by its own section."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self._files = Files(env, client, ROOT, lasts=True)
        self._volumes = VolumeIndex(client)
        self._tops = Documents(env, client, Top, BUCKETS, SETTINGS)

    async def of_key(self, bucket: Section, key: str) -> Section:
        """Return the section in which an object with that key lies. It needs only shard 0."""
        client = self._client
        if len(client.shards) == 1 or bucket.shard:
            return bucket
        at, prefix = await client.attributes(bucket.top), ""
        with ignoring(errno.ENOENT, errno.ENAMETOOLONG, errno.EINVAL):
            for name in key.split("/")[:-1]:
                is_directory = stat.S_ISDIR(at.mode) and name not in ("", ".", "..")
                if not is_directory or not may_have_junctions(client, at):
                    break
                at = await client.first_client.lookup(at.inode, raw(name))
                prefix += f"{name}/"
                if at.flags & JUNCTION:
                    return Section(bucket.bucket, at.rdev, prefix)
        return bucket

    async def volumes_in(self, bucket: Section, prefix: bytes = b"") -> list[Section]:
        """Return the bucket's other sections that may have keys with the prefix, in their order."""
        if len(self._client.shards) == 1 or bucket.shard:
            return []
        volumes = await self._volumes.below(await self._client.attributes(bucket.top))
        paths = sorted((one.path + b"/", one.root) for one in volumes)
        return [
            Section(bucket.bucket, root, path.decode(errors="surrogateescape"))
            for path, root in paths
            if path.startswith(prefix) or prefix.startswith(path)
        ]

    async def directory(self, section: Section, *names: str) -> int:
        """Return a directory of the section's records. It is made if it is missing."""
        await self.prepare(section)
        return await self._documents(section).directory(section.name, *names)

    async def prepare(self, section: Section) -> None:
        """Call this before a section gets a record."""
        if section.shard and not await self.is_prepared(section):
            await self._documents(section).add(section.name, Top(section.top))

    async def is_prepared(self, section: Section) -> bool:
        """Whether a section outside of shard 0 may have records."""
        return bool(section.shard and await self._documents(section).read(section.name))

    async def pass_on(self, old: Section, new: Section) -> None:
        """Give a bucket's records to its new directory in the same shard. It can be repeated."""
        files = self._files.anew()
        above = await files.gateway_folder(BUCKETS, shard=old.shard)
        if old.name != new.name and above is not None:
            with ignoring(errno.ENOENT):
                await files.give_name(above, old.name.encode(), above, new.name.encode())
            await self._documents(new).change(new.name, lambda _: Top(new.top))

    async def remove(self, section: Section) -> None:
        """Remove the records of a section outside of shard 0."""
        if section.shard:
            await self._documents(section).remove_all(section.name)

    def _documents(self, section: Section) -> Documents[Top]:
        return self._tops.in_shard(section.shard)


def raw(key: str) -> bytes:
    return key.encode("utf-8", "surrogateescape")
