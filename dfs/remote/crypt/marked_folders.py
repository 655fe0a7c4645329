"""Finds out whether a directory lies in an encrypted folder, for clients of the cluster (E6)."""

from typing import Protocol

from dfs.errors import Code, ignoring
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.remote.crypt.marks import MARK


class Namespace(Protocol):
    async def lookup(self, parent: int, name: bytes, /) -> Attributes: ...

    async def get_xattr(self, inode: int, name: bytes, caller: Credentials, /) -> bytes: ...


async def is_encrypted(namespace: Namespace, directory: int, known: dict[int, bool]) -> bool:
    """Whether it has the mark, or one above it. `known` has earlier answers, and gets new ones."""
    at, climbed = directory, list[int]()
    while at not in known:
        climbed.append(at)
        if await _is_marked(namespace, at):
            known[at] = True
        elif (above := await _parent_of(namespace, at)) in climbed:
            known[at] = False
        else:
            at = above
    known.update(dict.fromkeys(climbed, known[at]))
    return known[at]


async def _is_marked(namespace: Namespace, directory: int) -> bool:
    with ignoring(Code.ERRNO):
        await namespace.get_xattr(directory, MARK, ROOT)
        return True
    return False


async def _parent_of(namespace: Namespace, directory: int) -> int:
    """The highest directory that this client can see is its own parent."""
    with ignoring(Code.ERRNO):
        return (await namespace.lookup(directory, b"..")).inode
    return directory
