"""Names the team folders and shares that a person has received, so that they fit into one folder.

Invariant: a name that a person has been given never leads to another file. Programs remember
addresses, and would save into somebody else's file. So a name stays reserved after its share has
ended or its file was renamed, and a newcomer gets a number.

`shared-names/UID` lists the `Reservation`s, the oldest first.
"""

import errno
from collections.abc import Container, Sequence
from dataclasses import dataclass
from itertools import count

import msgspec

from dfs.client import Client
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.common.rights import Node, numbered, spellings
from dfs.runtime import Env

UNUSED_MAX = 2000  # reservations of one person that lead nowhere
ROOT_NAME = b"All files"


@dataclass
class Received:
    """A file or folder. `keys` stand for it alone: its identity, shares, or being a team folder."""

    node: Node
    keys: list[str]
    since_ns: int


class Reservation(msgspec.Struct, frozen=True):
    """`name` is for the file with one of these keys, while that is called `own_name`."""

    name: bytes
    own_name: bytes
    keys: tuple[str, ...]


Reservations = tuple[Reservation, ...]


class SharedNames:
    """The reservations of all people."""

    def __init__(self, env: Env, client: Client) -> None:
        self._client = client
        self._documents = Documents(env, client, Reservations, "shared-names")

    async def of(self, uid: int, received: Sequence[Received]) -> dict[bytes, Node]:
        """Return all that a person has received, by name. New names are reserved first."""
        stored = await self._documents.read(str(uid)) or ()
        wanted, nodes = assigned(stored, received)
        if wanted == stored or is_mirror(self._client):
            return nodes
        with ignoring(errno.ENOSPC, errno.EDQUOT):  # people have to delete files then
            stored = await self._documents.put(
                str(uid), lambda now: assigned(now or (), received)[0]
            )
        return assigned(stored, received)[1]

    async def reserved_for(self, uid: int, keys: Container[str]) -> list[Reservation]:
        """Return the latest reservation for each file that has one of these keys."""
        stored = await self._documents.read(str(uid)) or ()
        return list({key: one for one in stored for key in one.keys if key in keys}.values())


def assigned(
    stored: Reservations, received: Sequence[Received]
) -> tuple[Reservations, dict[bytes, Node]]:
    """Return the reservations with those that are needed now, and the files by name. Pure."""
    by_name = {_folded(one.name): one for one in stored}
    by_key = {(key, one.own_name): one.name for one in stored for key in one.keys}
    nodes: dict[bytes, Node] = {}
    for one in sorted(received, key=lambda one: one.since_ns):
        own_name = one.node.name or ROOT_NAME
        known = (by_key.get((key, own_name)) for key in one.keys)
        name = next((name for name in known if name and name not in nodes), None)
        name = name or _free_name(own_name, by_name)
        by_name[_folded(name)] = Reservation(name, own_name, tuple(one.keys))
        nodes[name] = one.node
    unused = [folded for folded, one in by_name.items() if one.name not in nodes]
    for folded in unused[:-UNUSED_MAX]:
        del by_name[folded]
    return tuple(by_name.values()), nodes


def _free_name(own_name: bytes, taken: dict[str, Reservation]) -> bytes:
    names = (numbered(own_name, number) if number > 1 else own_name for number in count(1))
    return next(name for name in names if _folded(name) not in taken)


def _folded(name: bytes) -> str:
    """Windows and macOS take names for equal that differ only in case or Unicode form."""
    return min(spellings(name)).decode(errors="surrogateescape").casefold()
