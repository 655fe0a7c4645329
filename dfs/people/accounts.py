"""Accounts: one document for each uid, at `people/UID`."""

from __future__ import annotations

from typing import Literal

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.messages.common import Credentials
from dfs.runtime import Env

Role = Literal["admin", "user", "guest"]


class Account(msgspec.Struct, frozen=True, omit_defaults=True):
    """One person. A guest has no rights of his own: he uses only what is lent to him."""

    uid: int
    name: str
    gid: int
    groups: tuple[int, ...] = ()
    role: Role = "user"
    home: str = ""  # a path
    email: str = ""
    enabled: bool = True

    @property
    def credentials(self) -> Credentials:
        return Credentials(self.uid, self.gid, self.groups)


class Accounts:
    """All accounts."""

    def __init__(self, env: Env, client: Client) -> None:
        self.documents = Documents(env, client, Account, "people")

    async def add(self, account: Account) -> bool:
        """Make an account. Returns False if its uid has one."""
        return await self.documents.add(str(account.uid), account)

    async def find(self, uid: int) -> Account | None:
        """Return the account as it is now, or None."""
        return await self.documents.read(str(uid))

    async def active(self, uid: int) -> Account | None:
        """Return the account if it may be used now. Nobody acts as root."""
        account = await self.find(uid)
        return account if account is not None and account.enabled and uid else None

    async def all(self) -> list[Account]:
        """Return all accounts."""
        found = [await self.documents.read(name) for name in await self.documents.names()]
        return [account for account in found if account is not None]

    async def by_name(self, name: str) -> Account | None:
        """Return the account with that name, or None."""
        return next((account for account in await self.all() if account.name == name), None)

    async def shown(self, uid: int) -> str:
        """Return the name under which listings show a uid."""
        account = await self.find(uid)
        return f"user {uid}" if account is None else account.name
