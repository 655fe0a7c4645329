"""The gateways' records as a rewind uses them, in the web gateway and in `dfs rewind`.

A client with a credential cannot read any of them, and goes without.
"""

import errno
from collections.abc import Callable, Container
from functools import partial

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.files.documents import Documents
from dfs.files.identities import IdentityFinder
from dfs.files.leftovers import Leftovers
from dfs.files.rewind.by_person import Suspect
from dfs.files.rewind.folder import RefusedError
from dfs.files.rewind.gateways import Turnover
from dfs.files.user_files import attribute_of
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.registry import TEAMS
from dfs.gateway.accounts.shares import Shares
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.identity.rewound_objects import RewoundObjects
from dfs.gateway.web import confirmed_ids
from dfs.gateway.web.name_locks import NameLocks
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace import private_history


class GatewayRecords:
    """A `dfs.files.rewind.gateways.Gateways`."""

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
        found = await self._locks.living() if self._is_readable else []
        return {(one.folder, one.name) for one in found if await self._locks.is_in_force(one)}

    async def has_left(self, uid: int) -> bool:
        if not self._is_readable:
            return False
        account = await self._accounts.find(uid)
        return not account.enabled if account else bool(await self._accounts.former_names(uid))

    async def name_of(self, uid: int) -> str:
        return await self._accounts.display_name(uid) if self._is_readable else f"user {uid}"

    async def opened_since(self, time_ns: int, inodes: Container[int]) -> list[tuple[int, str]]:
        if not self._is_readable:
            return []
        shares, identities = Shares(self._env, self._client), IdentityFinder(self._client)
        found = [
            (directory, "a grant of the bucket")
            for directory in await self._objects.bucket_directories()
            if directory in inodes and await self._opened_ns(directory) > time_ns
        ]
        async for share in shares.each():
            if share.permission == "upload" or await shares.began_ns(share) <= time_ns:
                continue
            holding = partial(identities.holder_of, share.identity)
            holder = share.identity and await unless_away(
                self._client, share.identity, holding, instead=0
            )
            if (inode := holder or share.inode) in inodes:
                found.append((inode, "a public link" if share.digest else "a share"))
        return found

    async def _opened_ns(self, bucket: int) -> int:
        mark = await attribute_of(self._client, bucket, private_history.OPENED, ROOT)
        return private_history.decode(mark) if mark else 0

    async def prepare(self, turnover: Turnover) -> None:
        """Sync clients shall follow without asking, and buckets keep their versions."""
        going, vacated, returning = turnover
        if not self._is_readable or not (going or returning):
            return
        documents, inodes = confirmed_ids.of_rewinds(self._client), list(going.values())
        await confirmed_ids.add(documents, confirmed_ids.ALL, inodes, self._client.now_ns())
        await confirmed_ids.withdraw(documents, confirmed_ids.ALL, returning)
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


async def person_named(accounts: Accounts, text: str | None) -> Callable[[int, int], bool] | None:
    """Return the test for a uid at a time. A person is a name or a uid."""
    if text is None:
        return None
    found = None if "/" in text else (await suspect_named(accounts, f"{text}/")).is_person
    if found is None:
        raise RefusedError("invalid", errno.EINVAL, f"{text!r} is no person: give a name or a uid")
    return found
