"""A gateway's data keys: which one a new object gets, and its plain form.

The gateway keeps the data keys of all key ids that have a bucket, and tells the leader of problems.
Those of other ids are unwrapped when a request needs them. Nothing falls back to the cluster's
secret: without its key a request gets 503 (K4).
"""

import os
from collections.abc import Iterator, Mapping

import msgspec

from dfs.client import Client, services
from dfs.errors import KEY_WITHHELD, Failure
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.cipher import NAMELESS
from dfs.gateway.s3.store.key_ids import DataKey, KeyIds
from dfs.messages.kms import FAILING_MAX, REPORT_S, GatewayKeys, KeyState
from dfs.net.kms.cache import KeyCache
from dfs.net.kms.settings import path_in
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

_DEFAULT_IDS = (NAMELESS, f"alias/{NAMELESS}")  # Amazon's names for "no key in particular"


class DataKeys:
    """The `jobs` write nothing, so they also run at a mirror."""

    def __init__(self, env: Env, client: Client) -> None:
        self._client = client
        self._ids = KeyIds(env, client)
        self.cache = KeyCache(env, path_in(services.own_config(client)))
        following = Periodic(
            env,
            "kms-keys",
            self._follow,
            lambda: REPORT_S,
            starts_at_once=True,
            expected=(Failure, msgspec.MsgspecError),
        )
        self.jobs = following, *self.cache.jobs

    async def name_for_new(self, bucket: str, key_id: str) -> str:
        """Return the data key for a new object; "" if the cluster's secret is used.

        Raises S3Error if the bucket may not use that key id (K5).
        """
        found = await self._ids.find(key_id)
        if found is not None and bucket in found.buckets:
            return found.current
        if key_id not in _DEFAULT_IDS or await self._ids.of_bucket(bucket):
            text = f"the bucket {bucket} may not use the key id {key_id!r}"
            remedy = "name one that `dfs kms add` has added for it, or use AES256"
            raise S3Error("KMS.NotFoundException", f"{text}: {remedy}")
        return ""

    async def key(self, name: str) -> bytes:
        """Raises S3Error. Its text is for S3's users, so it says nothing about the service."""
        stored = await self._ids.data_keys.read(name)
        if stored is None:
            text = f"it was encrypted with /.dfs-s3/kms/data-keys/{name}, which is not there"
            raise S3Error("InternalError", text)
        try:
            return await self.cache.get(name, stored.wrapped)
        except Failure as failure:
            if failure.detail != KEY_WITHHELD:
                raise
            text = f"the key management service does not provide the key {stored.key_id} now"
            raise S3Error("ServiceUnavailable", f"{text}; try again") from None

    async def _follow(self) -> None:
        ids = await self._ids.ids.all()
        in_use = {one.id for one in ids.values() if one.buckets}
        stored = await self._ids.data_keys_of(in_use) if in_use else {}
        await self.cache.keep({name: key.wrapped for name, key in stored.items()})
        if ids:
            failing = tuple(_failing_ids(self.cache.states(), stored))[:FAILING_MAX]
            gateway = f"S3 gateway {os.uname().nodename} (pid {os.getpid()})"
            report = GatewayKeys(self._client.session, gateway, failing)
            await services.report_to_own_leader(self._client, report)


def _failing_ids(states: Iterator[KeyState], stored: Mapping[str, DataKey]) -> Iterator[KeyState]:
    """Yield the worst data key of each id that has a problem, under the id's name."""
    worst: dict[str, KeyState] = {}
    for state in sorted(states, key=lambda state: state.expires_ns):
        if state.problem and state.name in stored:
            worst.setdefault(stored[state.name].key_id, state)
    for id_, state in worst.items():
        yield msgspec.structs.replace(state, name=id_)
