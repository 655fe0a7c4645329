"""Accounts: one document for each uid, at `people/UID`.

With `people = "dfs"` the document is authoritative. With `people = "system"` the name and the
groups are the machine's, and an account whose uid the machine does not know is ignored.

`former-names/UID` has the names that a uid had before its account was renamed or deleted, the
oldest first. Accounts that an older release has deleted have only their first name, in `numbers`.
"""

from collections.abc import Callable
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from dfs.client import Client
from dfs.daemon import memory_budget
from dfs.files.documents import Documents
from dfs.gateway.accounts.full_names import FullNames
from dfs.gateway.accounts.groups import Groups
from dfs.gateway.accounts.system_users import Machine
from dfs.messages.common import Credentials
from dfs.runtime import Env

Role = Literal["admin", "user", "guest"]
ROLES: tuple[Role, ...] = ("admin", "user", "guest")  # each may do less than the one before
NUMBERS_FOLDER = "numbers"
NEVER_NS = 2**63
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

    def has_rights_of(self, earlier: Account) -> bool:
        """Whether it has lost no group and no role since it was in that state."""
        is_demoted = ROLES.index(self.role) > ROLES.index(earlier.role)
        return not is_demoted and {earlier.gid, *earlier.groups} <= {self.gid, *self.groups}


class FormerName(msgspec.Struct, frozen=True):
    """A name that a uid had until that time."""

    name: str
    until_ns: int
    is_deleted: bool

    @property
    def shown(self) -> str:
        """A new account may have the same name."""
        return f"{self.name} (deleted)" if self.is_deleted else self.name


class Accounts:
    """All accounts. Without a `machine` only the documents have names."""

    def __init__(self, env: Env, client: Client, machine: Machine | None = None) -> None:
        self.documents = Documents(env, client, Account, "people")
        self.groups = Groups(env, client, machine)
        self.full_names = FullNames(env, client)
        self.machine = machine
        self._client = client
        self._former = Documents(env, client, tuple[FormerName, ...], "former-names")
        self._first_names = Documents(env, client, str, NUMBERS_FOLDER)

    async def add(self, account: Account) -> bool:
        """Make an account. Returns False if its uid has one."""
        return await self.documents.add(str(account.uid), account)

    async def set(self, uid: int, /, **values: Any) -> Account | None:
        """Change fields of an account. Returns None if there is none."""
        if "name" in values:
            await self._keep_name(uid, values["name"])
        return await self.documents.change(str(uid), lambda old: replace(old, **values))

    async def remove(self, uid: int) -> None:
        """Remove an account's document. Its name is kept."""
        await self._keep_name(uid, None)
        await self.full_names.set(uid, "")
        await self.documents.remove(str(uid))

    async def _keep_name(self, uid: int, new_name: str | None) -> None:
        account = await self.find(uid)
        if account is not None and account.name != new_name:
            former = FormerName(account.name, self._client.now_ns(), is_deleted=new_name is None)
            await self._former.put(str(uid), lambda earlier: (*(earlier or ()), former))

    async def former_names(self, uid: int) -> tuple[FormerName, ...]:
        if found := await self._former.read(str(uid)):
            return found
        first = None if await self.find(uid) else await self._first_names.read(str(uid))
        return (FormerName(first, NEVER_NS, is_deleted=True),) if first else ()

    async def deleted_called(self, name: str) -> list[int]:
        """Return the uids without an account that have had that name."""
        uids = {int(uid) for uid in (*await self._former.names(), *await self._first_names.names())}
        return [
            uid
            for uid in sorted(uids)
            if any(former.name == name for former in await self.former_names(uid))
            and await self.find(uid) is None
            and await self.groups.documents.read(str(uid)) is None
        ]

    async def ever_called(self, name: str) -> Callable[[int, int], bool] | None:
        """Return a test of whether a uid, at a time, was a person who has or had that name.

        None: nobody has ever had it. A uid means another person after its account was deleted.
        """
        present = await self.by_name(name) or (self.machine and await self.machine.user(name))
        uids = [int(uid) for uid in await self._former.names()]
        uids += [int(uid) async for uid, first in self._first_names.each() if first == name]
        terms: list[tuple[int, range]] = []
        for uid in dict.fromkeys([*uids, present.uid] if present else uids):
            since_ns, had_name = 0, False
            for former in await self.former_names(uid):
                had_name |= name in (former.name, former.shown)
                if former.is_deleted:
                    if had_name:
                        terms.append((uid, range(since_ns, former.until_ns)))
                    since_ns, had_name = former.until_ns, False
            if had_name or (present and present.uid == uid):
                terms.append((uid, range(since_ns, NEVER_NS)))
        if not terms:
            return None
        return lambda uid, time_ns: any(uid == one and time_ns in term for one, term in terms)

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
        if known:
            return known.name
        former = await self.former_names(uid)
        return former[-1].shown if former else f"user {uid}"

    async def display_name(self, uid: int) -> str:
        """Return the name under which pages show a uid: the full name, if there is one."""
        return await self.full_names.of(uid) or await self.shown(uid)


class Names:
    """Shows the uids of many records."""

    def __init__(self, accounts: Accounts) -> None:
        self._accounts, self._known = accounts, {-1: "anonymous"}
        self._former: dict[int, tuple[FormerName, ...]] = {}

    async def of(self, uid: int, time_ns: int = NEVER_NS) -> str:
        """Return the last name of the person who had the uid at that time."""
        if uid not in self._known:
            self._known[uid] = await self._accounts.shown(uid)
            self._former[uid] = await self._accounts.former_names(uid)
        for former in self._former.get(uid, ()):
            if former.is_deleted and time_ns < former.until_ns:
                return former.shown
        return self._known[uid]
