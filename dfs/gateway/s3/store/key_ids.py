"""The key ids of SSE-KMS that `dfs kms add` has registered, and their data keys.

    kms/ids/ID           a `KeyId`; "%" stands for each "/" of the id
    kms/data-keys/NAME   a `DataKey`, under a random name that objects store

Each data key is a small file of its own. So it is at the masters, and in their dumps.

Invariants:
- A data key is stored only wrapped, and is durable before a `KeyId` names it (K1).
- No data key is ever removed: snapshots, dumps and backups may have its objects.
- Rewrapping changes neither a key nor its name, so it touches no object (K2).
- A change is written only after the service has answered all its requests.
"""

import re
from collections.abc import Callable, Collection, Mapping

import msgspec
from msgspec.structs import replace

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.documents import Documents
from dfs.net.kms.transit import Transit
from dfs.net.kms.wrapped import KEY_BYTES, WrappedKey
from dfs.runtime import Env

KEY_ID = re.compile(r"[A-Za-z0-9][-\w:/.+=,@]{0,199}", re.ASCII)
KEY_ID_RULE = "use up to 200 letters, digits and -_:/.+=,@"
IDS_MAX, BUCKETS_MAX = 1000, 200  # the second for one id, which keeps its file small
DATA_KEYS_MAX = 10_000
NAME_BYTES = 16


class KeyId(msgspec.Struct, frozen=True):
    """`buckets` may use it. Their new objects get the data key `current`."""

    id: str
    transit_key: str
    current: str
    buckets: tuple[str, ...]


class DataKey(msgspec.Struct, frozen=True):
    key_id: str
    wrapped: WrappedKey
    created_ns: int


def refused(text: str) -> Failure:
    return Failure(Code.CONFIG, text)


class KeyIds:
    """All key ids of a cluster. Methods raise Failure."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self.ids = Documents(env, client, KeyId, "kms/ids")
        self.data_keys = Documents(env, client, DataKey, "kms/data-keys")

    async def find(self, id_: str) -> KeyId | None:
        return await self.ids.read(_file_name(id_)) if KEY_ID.fullmatch(id_) else None

    async def named(self, id_: str) -> KeyId:
        if (found := await self.find(id_)) is None:
            raise refused(f"there is no key id {id_[:200]!r}: see `dfs kms status`")
        return found

    async def of_bucket(self, bucket: str) -> list[str]:
        return [one.id for one in (await self.ids.all()).values() if bucket in one.buckets]

    async def data_keys_of(self, ids: Collection[str]) -> dict[str, DataKey]:
        """Return the data keys of these key ids, by their names."""
        found = await self.data_keys.all()
        return {name: key for name, key in found.items() if key.key_id in ids}

    # -- changes

    async def create(
        self, transit: Transit, id_: str, transit_key: str, buckets: Collection[str]
    ) -> KeyId:
        """Register a new key id."""
        if not KEY_ID.fullmatch(id_):
            raise refused(f"{id_[:80]!r} cannot be a key id: {KEY_ID_RULE}")
        if len(await self.ids.names()) >= IDS_MAX:
            raise refused(f"there are {IDS_MAX} key ids, and there can be no more")
        allowed = _checked(buckets)
        await self._must_have_room()
        wrapped = await transit.wrap(transit_key, self._env.random.token(KEY_BYTES))
        made = KeyId(id_, transit_key, await self._store(id_, wrapped), allowed)
        if not await self.ids.add(_file_name(id_), made):
            raise refused(f"the key id {id_} was just added by somebody else: try again")
        return made

    async def allow(self, id_: str, buckets: Collection[str]) -> KeyId:
        return await self._change(
            id_, lambda old: replace(old, buckets=_checked({*old.buckets, *buckets}))
        )

    async def disallow(self, id_: str, buckets: Collection[str]) -> KeyId:
        """The buckets' objects stay readable."""
        return await self._change(
            id_, lambda old: replace(old, buckets=_checked({*old.buckets} - {*buckets}))
        )

    async def rotate(self, transit: Transit, id_: str) -> int:
        """Rotate the transit key, rewrap the data keys, and add one. Returns the new version."""
        transit_key = (await self.named(id_)).transit_key
        await self._must_have_room()
        plain = await self._unwrapped(transit, id_)
        await transit.rotate(transit_key)
        new = await transit.wrap(transit_key, self._env.random.token(KEY_BYTES))
        await self._wrap_again(transit, transit_key, plain)
        name = await self._store(id_, new)
        await self._change(id_, lambda old: replace(old, current=name))
        return new.version

    async def rewrap(self, transit: Transit, id_: str, other: str | None = None) -> int:
        """Wrap the data keys with the newest version of their transit key, or of an `other` one.

        Returns that version.
        """
        known = await self.named(id_)
        transit_key = other or known.transit_key
        version = await transit.newest_version(transit_key)
        await self._wrap_again(transit, transit_key, await self._unwrapped(transit, id_))
        if transit_key != known.transit_key:
            await self._change(id_, lambda old: replace(old, transit_key=transit_key))
        return version

    async def _unwrapped(self, transit: Transit, id_: str) -> dict[str, bytes]:
        stored = await self.data_keys_of((id_,))
        return {name: await transit.unwrap(key.wrapped) for name, key in stored.items()}

    async def _wrap_again(
        self, transit: Transit, transit_key: str, plain: Mapping[str, bytes]
    ) -> None:
        anew = {name: await transit.wrap(transit_key, key) for name, key in plain.items()}
        for name, wrapped in anew.items():
            await self._replace_wrapping(name, wrapped)

    async def _replace_wrapping(self, name: str, wrapped: WrappedKey) -> None:
        await self.data_keys.change(name, lambda old: replace(old, wrapped=wrapped))

    async def _must_have_room(self) -> None:
        if len(await self.data_keys.names()) >= DATA_KEYS_MAX:
            text = f"there are {DATA_KEYS_MAX} data keys, and there can be no more"
            raise refused(f"{text}: rotate in the service, and run `dfs kms rewrap`")

    async def _store(self, id_: str, wrapped: WrappedKey) -> str:
        name = self._env.random.token(NAME_BYTES).hex()
        await self.data_keys.add(name, DataKey(id_, wrapped, self._client.now_ns()))
        return name

    async def _change(self, id_: str, change: Callable[[KeyId], KeyId]) -> KeyId:
        await self.named(id_)
        return await self.ids.change(_file_name(id_), change) or await self.named(id_)


def _file_name(id_: str) -> str:
    return id_.replace("/", "%")


def _checked(buckets: Collection[str]) -> tuple[str, ...]:
    if len(buckets) > BUCKETS_MAX:
        raise refused(f"a key id has at most {BUCKETS_MAX} buckets: add another id for the others")
    return tuple(sorted(set(buckets)))
