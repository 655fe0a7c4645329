"""What a rewind needs of the gateways' records, which lie in a higher layer."""

from collections.abc import Container, Sequence
from typing import NamedTuple, Protocol

from dfs.files.leftovers import Leftovers
from dfs.files.rewind.nodes import Node
from dfs.messages.common import Attributes
from dfs.rules.namespace.paths import join


class Turnover(NamedTuple):
    """The files that a rewind exchanges. Paths are the cluster's."""

    going: dict[bytes, int]  # those that are removed or replaced, with their inodes
    vacated: set[bytes]  # those of them whose names stay free
    returning: list[int]  # from the trash


class Gateways(Protocol):
    """What a rewind needs of the gateways' records."""

    leftovers: Leftovers

    def record(self, own: bytes, then: Attributes, present: bytes, file: Attributes) -> bytes:
        """See `dfs.files.from_snapshot.Records`."""

    async def managed_folders(self) -> Container[int]:
        """Return the directories of teams and buckets."""

    async def locked_names(self) -> Container[tuple[int, bytes]]:
        """Return the directories and names that clients of WebDAV have locked."""

    async def has_left(self, uid: int) -> bool:
        """Whether that is the uid of an account that is disabled or deleted."""

    async def name_of(self, uid: int) -> str:
        """Return what people call a user."""

    async def opened_since(self, time_ns: int, inodes: Container[int]) -> list[tuple[int, str]]:
        """Return the links, shares and grants of buckets on these inodes that are younger.

        Each has its inode, and words such as "a public link".
        """

    async def prepare(self, turnover: Turnover) -> None:
        """Called before the first change."""


def turnover_of(nodes: Sequence[Node], top: bytes) -> Turnover:
    found, targets = Turnover({}, set(), []), {node.target for node in nodes}
    for node in nodes:
        if node.place is not None and node.loses_contents:
            found.going[path := join(top, node.path(target=False))] = node.known.inode
            if node.place not in targets:
                found.vacated.add(path)
        if node.trashed is not None:
            found.returning.append(node.trashed.attributes.inode)
    return found
