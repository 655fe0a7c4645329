"""The names of groups: a document at `groups/GID`, or else the machine's. Members are in accounts.

A group that has no name is called by its number.
"""

import msgspec

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.gateway.accounts.system_users import Machine
from dfs.runtime import Env

ID_MAX = 2**32 - 2


class Group(msgspec.Struct, frozen=True):
    """One group."""

    name: str


class Groups:
    """All groups."""

    def __init__(self, env: Env, client: Client, machine: Machine | None) -> None:
        self.documents = Documents(env, client, Group, "groups")
        self._machine = machine

    async def own(self) -> dict[int, str]:
        """Return the groups that have documents. They are ignored with `people = "system"`."""
        if self._machine is not None and self._machine.rules:
            return {}
        found = [(gid, await self.documents.read(gid)) for gid in await self.documents.names()]
        return {int(gid): group.name for gid, group in found if group is not None}

    async def gid_of(self, name: str) -> int | None:
        """Return the gid that a name or a number stands for, or None."""
        if name.isascii() and name.isdecimal():
            return int(name) if len(name) <= 10 and int(name) <= ID_MAX else None
        for gid, own in (await self.own()).items():
            if own == name:
                return gid
        found = self._machine and await self._machine.group(name)
        return found[0] if found else None

    async def name_of(self, gid: int) -> str:
        """Return the name under which a group is shown."""
        is_ruled = self._machine is not None and self._machine.rules
        own = None if is_ruled else await self.documents.read(str(gid))
        if own is not None:
            return own.name
        found = self._machine and await self._machine.group(gid)
        return found[1] if found else str(gid)
