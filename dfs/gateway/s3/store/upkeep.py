"""Brings buckets of earlier releases under the present rules, and names those that need attention.

Every gateway does this at its start and once an hour. Each step can be repeated.
"""

import errno
import logging
from collections.abc import Iterator
from functools import partial

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.errors import Failure, ignoring
from dfs.gateway.s3.auth.key_ring import KeyRing
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.auth.policy import texts
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.access_settings import ACLS_BOUND_SINCE
from dfs.gateway.s3.store.buckets import REPAIR_S, Bucket, Buckets
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.object_grants import is_sealed_in, lacks_bucket
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.record import Record
from dfs.gateway.s3.store.walk import Walk
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.rules.namespace import gateway_notes
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

_ORDINARY = (errno.EROFS, errno.ENOENT)  # at a mirror, or without a directory
NAMED_MAX = 20  # buckets or keys in one note
_ROOT = Identity(ROOT)
NOTES = {
    "BUCKET_POLICY_UNCLEAR": (
        "the policies of these buckets are not understood, so they may allow less or deny more than"
        " was meant: {}. `dfs s3 bucket list` names the fault; correct it and put the policy again"
    ),
    "KEY_POLICY_UNCLEAR": (
        "the policies of these S3 keys are not understood, so they may allow less or deny more than"
        " was meant: {}. `dfs s3 key list` names the fault; replace the key by a corrected one"
    ),
}


class Upkeep:
    def __init__(self, env: Env, client: Client, buckets: Buckets | None = None) -> None:
        self._env, self._client = env, client
        self._buckets = buckets or Buckets(env, client)
        self._files = Files(env, client, ROOT, lasts=True)
        self._ring = KeyRing(env, client)
        self.job = Periodic(
            env,
            "bucket-upkeep",
            self._once,
            lambda: REPAIR_S,
            starts_at_once=True,
            expected=(Failure, S3Error),
        )

    async def _once(self) -> None:
        await self.publish_notes()
        for bucket in await self._buckets.owned_by(_ROOT):
            if ACLS_BOUND_SINCE not in bucket.settings:
                bind = partial(self._bind_acls, bucket)
                try:
                    await unless_away(self._client, bucket.directory, bind, None)
                except (Failure, S3Error) as error:
                    if not isinstance(error, Failure) or error.errno not in _ORDINARY:
                        log.warning(
                            "the ACLs of bucket %s are not bound yet: %s", bucket.name, error
                        )

    async def _bind_acls(self, bucket: Bucket) -> None:
        objects, began_ns = Objects(self._env, self._client), self._client.now_ns()

        def bind(record: Record) -> None:
            record.bucket = record.bucket or bucket.name

        async for found in Walk(objects.files(_ROOT), lambda _: True).keys(bucket.directory, b""):
            if lacks_bucket(found, bucket) and not is_sealed_in(found):
                with ignoring(errno.ENOENT):
                    await objects.describe_anew(objects.files(_ROOT), found, bind)
        setting = {ACLS_BOUND_SINCE: began_ns}
        await self._buckets.change(bucket.name, lambda one: one.settings.update(setting))

    async def publish_notes(self) -> None:
        """Have `dfs status` show what is true now."""
        buckets = await self._buckets.owned_by(_ROOT)
        unclear = [one.name for one in buckets if texts.of_bucket(one.policy, one.name).faults]
        keys = [one.access_key async for one in self._ring.each() if one.limits.fault]
        notes = tuple(_notes(unclear, keys))
        if (top := await self._files.gateway_folder()) is None:
            return
        stored = gateway_notes.encode(())
        with ignoring(errno.ENODATA):
            stored = await self._client.get_xattr(top, gateway_notes.NAME, ROOT)
        if (value := gateway_notes.encode(notes)) != stored:
            await self._client.perform(SetXattr(top, gateway_notes.NAME, value, 0, ROOT))
            await self._client.commit()


def may_be_named(bucket: Bucket) -> bool:
    """Whether a change of this bucket can alter the notes."""
    return bool(texts.of_bucket(bucket.policy, bucket.name).faults)


def _notes(*names_by_note: list[str]) -> Iterator[tuple[str, str]]:
    for (code, text), names in zip(NOTES.items(), names_by_note, strict=True):
        more = f" and {len(names) - NAMED_MAX:,} more" if len(names) > NAMED_MAX else ""
        if names:
            yield code, text.format(", ".join(names[:NAMED_MAX]) + more)
