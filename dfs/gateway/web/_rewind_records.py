"""The gateways' records as a rewind uses them, in the web gateway and in `dfs rewind`.

A client with a credential cannot read any of them, and goes without.
"""

from __future__ import annotations

import errno
from collections.abc import Container

from dfs._rewind.by_person import Suspect
from dfs._rewind.folder import RefusedError
from dfs._rewind.gateways import Turnover
from dfs.client import Client
from dfs.files.documents import Documents
from dfs.files.leftovers import Leftovers
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.registry import TEAMS
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.people._rewound_objects import RewoundObjects
from dfs.gateway.web import _confirmed_ids
from dfs.gateway.web.name_locks import NameLocks
from dfs.messages.common import Attributes


class GatewayRecords:
    """A `dfs._rewind.gateways.Gateways`."""

    def __init__(
        self, client: Client, accounts: Accounts, leftovers: Leftovers, locks: NameLocks
    ) -> None:
        self._accounts = accounts
        self._client, self._env, self._locks = client, client.env, locks
        self._is_readable = client.rights is None
        self._objects = RewoundObjects(client)
        self.leftovers = leftovers

    @classmethod
    def of_command(cls, client: Client, accounts: Accounts) -> GatewayRecords:
        locks = NameLocks(client.env, client, accounts, AncestryFinder(client))
        return cls(client, accounts, Leftovers(client.env, client, is_gateway=False), locks)

    def record(self, own: bytes, then: Attributes, present: bytes, file: Attributes) -> bytes:
        return self._objects.record(own, then, present, file)

    async def managed_folders(self) -> Container[int]:
        if not self._is_readable:
            return ()
        teams = await Documents(self._env, self._client, int, TEAMS).names()
        return {*map(int, teams), *await self._objects.bucket_directories()}

    async def locked_names(self) -> Container[tuple[int, bytes]]:
        found = await self._locks._living() if self._is_readable else []
        return {(one.folder, one.name) for one in found if await self._locks.is_in_force(one)}

    async def has_left(self, uid: int) -> bool:
        if not self._is_readable:
            return False
        account = await self._accounts.find(uid)
        return not account.enabled if account else bool(await self._accounts.former_names(uid))

    async def prepare(self, turnover: Turnover) -> None:
        """Sync clients shall follow without asking, and buckets keep their versions."""
        going, vacated, returning = turnover
        if not self._is_readable or not (going or returning):
            return
        documents, inodes = _confirmed_ids.of_rewinds(self._client), list(going.values())
        await _confirmed_ids.add(documents, _confirmed_ids.ALL, inodes, self._client.now_ns())
        await _confirmed_ids.withdraw(documents, _confirmed_ids.ALL, returning)
        await self._objects.keep_versions(list(going), vacated)


async def suspect_named(accounts: Accounts, text: str) -> Suspect:
    """`PERSON`, `PERSON/DEVICE` or `DEVICE`. A person is a name or a uid."""
    person, slash, device = text.partition("/")
    if person.isascii() and person.removeprefix("-").isdecimal():
        return Suspect(lambda uid, _: str(uid) == person, device)
    found = await accounts.ever_called(person) if person else None
    if not (found or device or person) or (found is None and person and slash):
        text = f"nobody is called {person!r}: name a person, a device, or both as PERSON/DEVICE"
        raise RefusedError("invalid", errno.EINVAL, text)
    return Suspect(found, device if found or slash else person)
