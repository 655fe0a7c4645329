"""Accounts: one document for each uid, at `people/UID`.

With `people = "dfs"` the document is authoritative. With `people = "system"` the name and the
groups are the machine's, and an account whose uid the machine does not know is ignored.
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from dfs.client import Client
from dfs.daemon import memory_budget
from dfs.files.documents import Documents
from dfs.gateway.accounts.groups import Groups
from dfs.gateway.accounts.system_users import Machine
from dfs.messages.common import Credentials
from dfs.runtime import Env

Role = Literal["admin", "user", "guest"]
ACCOUNT_BYTES = 1500


class Account(msgspec.Struct, frozen=True, omit_defaults=True):
    """One person. A guest has no rights except those that shares grant."""

    uid: int
    name: str
    gid: int
    groups: tuple[int, ...] = ()
    role: Role = "user"
    home: str = ""  # a path
    email: str = ""
    enabled: bool = True
    password: str = ""  # its argon2 hash; "": no login is possible
    factor: str = ""  # the secret of the second factor, in base 32
    factor_offered: str = ""  # a secret that is not confirmed yet
    factor_step: int = 0  # the time of the last code that was used
    recovery: tuple[str, ...] = ()  # digests of the recovery codes that are left
    invitation: str = ""  # the digest of a secret with which a password may be chosen
    invitation_ends_ns: int = 0
    networks: tuple[str, ...] = ()  # of past logins, the latest first
    wants_mail: bool = True  # notices come by mail, too
    is_suspended: bool = False  # it is not `enabled` until its provider vouches for it again

    @property
    def credentials(self) -> Credentials:
        return Credentials(self.uid, self.gid, self.groups)


class Accounts:
    """All accounts. Without a `machine` only the documents have names."""

    def __init__(self, env: Env, client: Client, machine: Machine | None = None) -> None:
        self.documents = Documents(env, client, Account, "people")
        self.groups = Groups(env, client, machine)
        self.machine = machine

    async def add(self, account: Account) -> bool:
        """Make an account. Returns False if its uid has one."""
        return await self.documents.add(str(account.uid), account)

    async def set(self, uid: int, /, **values: Any) -> Account | None:
        """Change fields of an account. Returns None if there is none."""
        return await self.documents.change(str(uid), lambda old: replace(old, **values))

    async def find(self, uid: int) -> Account | None:
        """Return the account as it is now, or None."""
        account = await self.documents.read(str(uid))
        if account is None or self.machine is None or not self.machine.rules:
            return account
        user = await self.machine.user(uid)
        if user is None:
            return replace(account, enabled=False)
        return replace(account, name=user.name, gid=user.gid, groups=user.groups)

    async def active(self, uid: int) -> Account | None:
        """Return the account if it may be used now. Nobody acts as root."""
        account = await self.find(uid)
        return account if account is not None and account.enabled and uid else None

    async def all(self) -> list[Account]:
        """Return all accounts."""
        names = await self.documents.names()
        memory_budget.keep("accounts", len(names) * ACCOUNT_BYTES)
        found = [await self.find(int(name)) for name in names]
        return [account for account in found if account is not None]

    async def by_name(self, name: str) -> Account | None:
        """Return the account with that name, or None. One that is enabled comes first."""
        found = [account for account in await self.all() if account.name == name]
        return min(found, key=lambda account: not account.enabled, default=None)

    async def shown(self, uid: int) -> str:
        """Return the name under which listings show a uid."""
        known = await self.find(uid) or (self.machine and await self.machine.user(uid))
        return known.name if known else f"user {uid}"


class Names:
    """Shows the uids of many records."""

    def __init__(self, accounts: Accounts) -> None:
        self._accounts, self._known = accounts, {-1: "anonymous"}

    async def of(self, uid: int) -> str:
        if uid not in self._known:
            self._known[uid] = await self._accounts.shown(uid)
        return self._known[uid]
