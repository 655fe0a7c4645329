"""The S3 keys that people get without root: on their account's page, or for an ID token.

Guests get none, since a key has its uid's own rights. The document `settings/s3-self-service` is
`false` if root has turned this off for everybody.
"""

from msgspec.structs import replace

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.documents import Documents
from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.s3.auth.accounts import follow
from dfs.gateway.s3.auth.key_ring import KeyRing
from dfs.gateway.s3.auth.key_ring import Limits as Limits
from dfs.gateway.s3.auth.key_ring import StoredKey as StoredKey
from dfs.gateway.s3.auth.key_ring import expiry_ns as expiry_ns
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.s3.errors import S3Error as S3Error
from dfs.runtime import Env

_SETTING = "s3-self-service"


class OwnKeys:
    """Methods raise S3Error and Failure."""

    def __init__(self, env: Env, client: Client, accounts: Accounts) -> None:
        self._env, self._accounts = env, accounts
        self.ring = KeyRing(env, client)
        self._settings = Documents(env, client, bool, "settings")

    async def is_on(self) -> bool:
        return await self._settings.read(_SETTING) is not False

    async def turn(self, *, on: bool) -> None:
        await self._settings.put(_SETTING, lambda _: on)

    async def require_on(self) -> None:
        if not await self.is_on():
            raise S3Error("AccessDenied", "only the operator makes S3 keys here")

    async def holder(self, uid: int) -> Account:
        """Return the account if it may get a key."""
        await self.require_on()
        account = await self._accounts.active(uid)
        if account is None:
            raise S3Error("AccessDenied", "your account is disabled here")
        if account.role == "guest":
            raise S3Error("AccessDenied", "guests cannot have S3 keys")
        return account

    async def of(self, uid: int) -> list[StoredKey]:
        """Return a person's keys, also those that root has made. The oldest comes first."""
        found = [stored async for stored in self.ring.each(uid)]
        return sorted(found, key=lambda stored: stored.key.created_ns)

    async def create(self, uid: int, limits: Limits, access_key: str = "") -> StoredKey:
        """Make a key. If there is one of that name, it only follows its account."""
        account = await self.holder(uid)
        key = Key("", uid, account.gid, account.groups, created_ns=self._env.clock.wall_ns())
        limits = replace(limits, is_self_made=True)
        access_key = await self.ring.create(key, limits, access_key=access_key) or access_key
        await self.ring.complete(access_key, limits)
        await follow(self.ring.keys, self._accounts, uid)
        try:
            await self.holder(uid)
        except S3Error:  # whoever has just demoted or deleted the account may have missed the key
            await self.ring.remove(access_key)
            raise
        stored = await self.ring.read(access_key)
        if stored is None:
            raise Failure(Code.UNAVAILABLE, "the new key was removed meanwhile: try again")
        return stored
