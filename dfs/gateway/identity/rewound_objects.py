"""What a person's rewind means for S3's objects. It is here since the web gateway knows no S3."""

from collections.abc import Container, Sequence
from functools import partial

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.files.rewind.batches import in_parallel
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.mirror import promotions_of
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.versions import Versions
from dfs.messages.common import ROOT, Attributes


class RewoundObjects:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._buckets, self._objects = Buckets(client.env, client), Objects(client.env, client)
        self._versions = Versions(client.env, client, self._buckets, self._objects)

    def record(self, own: bytes, then: Attributes, present: bytes, file: Attributes) -> bytes:
        """No grant returns that may have been ended, and no version id gets other bytes."""
        kept = records.decode(present)
        if (kept.inode, kept.version) != (file.inode, file.data_version):
            kept = records.Record(acl=kept.acl)
        promotions = promotions_of(self._client, file.inode)
        return records.of_restored(own, then, kept.encode(), file, promotions)

    async def bucket_directories(self) -> list[int]:
        return [bucket.directory async for _, bucket in self._buckets.documents.each()]

    async def keep_versions(self, paths: Sequence[bytes], vacated: Container[bytes]) -> None:
        """Have versioned buckets keep the objects at these paths, and mark the vacated keys."""
        async for _, bucket in self._buckets.documents.each():
            if not bucket.keeps_versions:
                continue
            finding = partial(AncestryFinder(self._client).path_of, bucket.directory)
            if path := await unless_away(self._client, bucket.directory, finding, instead=b""):
                top = path.rstrip(b"/") + b"/"
                keys = [
                    (one.removeprefix(top), one in vacated) for one in paths if one.startswith(top)
                ]
                await in_parallel(keys, partial(self._keep, bucket))

    async def _keep(self, bucket: Bucket, change: tuple[bytes, bool]) -> None:
        key, is_vacated = change
        root = self._objects.files(Identity(ROOT))
        found = await self._objects.find(root, bucket, key.decode(errors="surrogateescape"))
        if found is not None and found.record.id:
            await self._versions.keep(bucket, found)
            if is_vacated:
                await self._versions.mark_deleted(bucket, found.key)
