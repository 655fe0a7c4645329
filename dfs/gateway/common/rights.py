"""Decides what a principal may do with a file, given by id or by path.

**An id is no right.** A principal has *rights*: the account's own, and those that shares grant. A
right reaches from its `top` down, and is used on behalf of one user. It counts for a file if its
top is the file or an ancestor, and that user may search every ancestor. A file for which no right
counts does not exist for the principal (ENOENT).

No symbolic link is followed, so none leads out of a right. Names that gateways hide do not exist.
"""

import errno
import os
import stat
import unicodedata
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from itertools import dropwhile
from typing import NamedTuple

from dfs.client import Client
from dfs.client.shards.isolation import lookup_or_stand_in
from dfs.client.shards.places import names_of
from dfs.daemon import memory_budget
from dfs.errors import ignoring, os_failure
from dfs.files.identities import IdentityFinder
from dfs.files.user_files import CHANGE
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder, Step
from dfs.layout import NAME_MAX_BYTES, PATH_MAX_BYTES
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.trash import ListLost, LostNames
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.flags import STAND_IN
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may, sticky_forbids

ENDING_MAX_BYTES = 16


class Right(NamedTuple):
    """To use `top` and what is below it as `caller` may. `share_id` is "" for one's own right.

    A share covers `shared_inode`, which is `top` or above it, since `since_ns`.
    """

    top: int
    caller: Credentials
    may_change: bool
    share_id: str = ""
    shared_inode: int = 0
    since_ns: int = 0
    may_comment: bool = True


RightsOn = Callable[
    [Ancestry], Awaitable[Sequence[Right]]
]  # a principal's rights that may count there


@dataclass(frozen=True, slots=True)
class Node:
    """A file or folder that a principal has reached, and the rights that count, own ones first."""

    ancestry: Ancestry
    rights: tuple[Right, ...]

    @property
    def attributes(self) -> Attributes:
        return self.ancestry[-1].attributes

    @property
    def inode(self) -> int:
        return self.attributes.inode

    @property
    def name(self) -> bytes:
        return self.ancestry[-1].name

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.attributes.mode)

    @property
    def is_away(self) -> bool:
        """Whether it is the stand-in of a volume that cannot be reached."""
        return bool(self.attributes.flags & STAND_IN)

    @property
    def directory(self) -> int:
        """The inode of the folder that has it, whether or not a right reaches that; 0 for none."""
        return self.ancestry[-2].attributes.inode if len(self.ancestry) > 1 else 0

    @property
    def may_comment(self) -> bool:
        """Whether the principal may see and write its comments."""
        return any(
            one.may_comment and may(self.attributes, one.caller, READ) for one in self.rights
        )

    @property
    def parent(self) -> Node | None:
        """The folder that has it; None if no right reaches that."""
        rights = tuple(right for right in self.rights if right.top != self.inode)
        return Node(self.ancestry[:-1], rights) if rights else None

    @property
    def path(self) -> bytes:
        """From the root; for what is only shared, from its top and without a leading slash."""
        if not self.rights[0].share_id:
            return b"/" + b"/".join(step.name for step in self.ancestry[1:])
        tops = [right.top for right in self.rights]
        first = next(at for at, step in enumerate(self.ancestry) if step.attributes.inode in tops)
        return b"/".join(step.name for step in self.ancestry[first:])

    @property
    def weight(self) -> int:
        """About how much memory it takes as an entry of a folder."""
        return (
            memory_budget.ENTRY_BYTES
            + len(self.name)
            + len(self.attributes.acl)
            + 8 * len(self.ancestry)
        )

    def right_to(self, want: int) -> Right | None:
        """Return a right with these permissions (READ, WRITE, EXECUTE) on it, or None."""
        for right in self.rights:
            if (right.may_change or not want & WRITE) and may(self.attributes, right.caller, want):
                return right
        return None

    def caller_for(self, want: int) -> Credentials:
        """Return on whose behalf to act with these permissions on it. Raises EACCES."""
        right = self.right_to(want)
        if right is None:
            raise os_failure(errno.EACCES)
        return right.caller

    def callers_for(self, want: int) -> list[Credentials]:
        """Return all on whose behalf the principal has these permissions on it."""
        usable = (right.caller for right in self.rights if right.may_change or not want & WRITE)
        return [caller for caller in usable if may(self.attributes, caller, want)]

    def replacer(self, old: Attributes) -> Credentials | None:
        """Return a user who may write to a file of this folder and also remove it, or None."""
        able = (one for one in self.callers_for(CHANGE) if may(old, one, WRITE))
        return next((one for one in able if not sticky_forbids(self.attributes, old, one)), None)

    def remover(self) -> Credentials:
        """Return on whose behalf to rename or remove it. Raises EACCES."""
        parent = self.parent
        if parent is None:
            raise os_failure(errno.EACCES)
        return parent.caller_for(CHANGE)

    def below(self, name: bytes, attributes: Attributes) -> Node | None:
        """Return an entry of this folder under the rights that count here, or None."""
        rights = tuple(one for one in self.rights if may(self.attributes, one.caller, EXECUTE))
        if not rights or name.startswith(HIDDEN):
            return None
        return Node((*self.ancestry, Step(name, attributes)), rights)


async def first_allowed[T, U](choices: Sequence[T], attempt: Callable[[T], Awaitable[U]]) -> U:
    """Try one right after the other while permissions are missing. Raises EACCES for none."""
    if not choices:
        raise os_failure(errno.EACCES)
    for choice in choices[:-1]:
        with ignoring(errno.EACCES, errno.EPERM):
            return await attempt(choice)
    return await attempt(choices[-1])


def check_name(name: bytes) -> None:
    """Raise EINVAL or ENAMETOOLONG unless a principal may give a file that name."""
    if len(name) > NAME_MAX_BYTES:
        raise os_failure(errno.ENAMETOOLONG)
    is_reserved = name in (b"", b".", b"..", snapshot_inodes.NAME) or name.startswith(HIDDEN)
    if is_reserved or b"/" in name or b"\0" in name:
        raise os_failure(errno.EINVAL, "a name")


def spellings(name: bytes) -> list[bytes]:
    """Return a name, and then its other Unicode forms (NFC, NFD), which look the same."""
    if name.isascii():
        return [name]
    text = name.decode(errors="surrogateescape")
    forms = unicodedata.normalize("NFC", text), unicodedata.normalize("NFD", text)
    others = (form.encode(errors="surrogateescape") for form in forms)
    return list(dict.fromkeys((name, *(one for one in others if len(one) <= NAME_MAX_BYTES))))


def numbered(name: bytes, number: int) -> bytes:
    """Return `a (2).txt` for `a.txt`. A long name is shortened to fit."""
    stem, ending = os.path.splitext(name)
    if len(ending) > ENDING_MAX_BYTES:
        stem, ending = name, b""
    ending = b" (%d)%s" % (number, ending)
    if len(stem + ending) > NAME_MAX_BYTES:
        stem = stem[: NAME_MAX_BYTES - len(ending)].decode(errors="ignore").encode()
    return stem + ending


class Finder:
    """Finds files for one principal. Every method raises ENOENT for what is out of reach."""

    def __init__(self, client: Client, ancestries: AncestryFinder, rights_on: RightsOn) -> None:
        self._client, self._ancestries, self._rights_on = client, ancestries, rights_on

    async def by_id(self, inode: int) -> Node:
        """Return the file with that inode, by any of its names."""
        async with aclosing(self.all_by_id(inode)) as nodes:
            async for node in nodes:
                return node
        raise os_failure(errno.ENOENT)

    async def all_by_id(self, inode: int) -> AsyncGenerator[Node]:
        """Yield a file once for each of its names that the principal reaches."""
        if 0 < inode < snapshot_inodes.HISTORY:
            async with aclosing(self._ancestries.to(inode)) as ancestries:
                async for ancestry in ancestries:
                    if (node := await self._reached(ancestry)) is not None:
                        yield node

    async def successor(self, inode: int) -> Node | None:
        """Return the present version of a replaced file, or None.

        For a file without an identity, that is the one which has replaced it. Only folders that
        the principal may list count, and the trash has to remember the name.
        """
        if not 0 < inode < snapshot_inodes.HISTORY:
            return None
        (identity,) = await IdentityFinder(self._client).of_versions([inode])
        if identity.number:
            with ignoring(errno.ENOENT):
                return await self.by_id(identity.holder)
            return None
        for directory, name in reversed(await names_of(self._client, inode, lost=True)):
            async with aclosing(self._ancestries.to(directory)) as ancestries:
                ancestry = await anext(ancestries, None)
            folder = None if ancestry is None else await self._reached(ancestry)
            if name and folder is not None and folder.right_to(READ | EXECUTE):
                found = await self.child(folder, name)
                page = await self._client.cluster_call(ListLost(directory, ROOT, name), LostNames)
                since = dropwhile(lambda one: one.inode != inode, page.lost)
                is_other_file = any(one.is_deleted or one.has_moved_on for one in since)
                if found is not None and found.inode != inode and not is_other_file:
                    return found
        return None

    async def by_path(self, path: bytes) -> Node:
        """Return the file at a path from the root. Only the principal's own rights count."""
        if len(path) >= PATH_MAX_BYTES:
            raise os_failure(errno.ENAMETOOLONG)
        ancestry: Ancestry = (Step(b"", await self._client.attributes(self._client.root_inode)),)
        for name in filter(None, path.split(b"/")):
            found = await self.alike(ancestry[-1].attributes.inode, name)
            if found is None:
                raise os_failure(errno.ENOENT)
            ancestry = (*ancestry, found)
        node = await self._reached(ancestry, own=True)
        if node is None:
            raise os_failure(errno.ENOENT)
        return node

    async def child(self, folder: Node, name: bytes) -> Node | None:
        """Return an entry of a folder; None if there is none. Raises EACCES."""
        folder.caller_for(EXECUTE)
        found = await self._entry(folder.inode, name)
        return None if found is None else folder.below(name, found)

    async def child_as_listed(self, folder: Node, name: bytes) -> Node | None:
        """Like `child`, but a volume whose shard is away is a stand-in."""
        folder.caller_for(EXECUTE)
        found = await self._entry(folder.inode, name, as_listed=True)
        return None if found is None else folder.below(name, found)

    async def alike(self, directory: int, name: bytes) -> Step | None:
        """Return the entry of that name, in any of its `spellings`. It checks no permissions."""
        for spelling in spellings(name):
            if (found := await self._entry(directory, spelling)) is not None:
                return Step(spelling, found)
        return None

    async def _entry(
        self, directory: int, name: bytes, *, as_listed: bool = False
    ) -> Attributes | None:
        lookup = partial(lookup_or_stand_in, self._client) if as_listed else self._client.lookup
        if name in (b".", b".."):
            return None
        with ignoring(errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
            found = await lookup(directory, name)
            self._ancestries.remember(found.inode, directory, name)
            return found
        return None

    async def _reached(self, ancestry: Ancestry, *, own: bool = False) -> Node | None:
        if any(step.name.startswith(HIDDEN) for step in ancestry):
            return None
        inodes = [step.attributes.inode for step in ancestry]
        rights = tuple(
            right
            for right in await self._rights_on(ancestry)
            if right.top in inodes
            and not (own and right.share_id)
            and all(may(step.attributes, right.caller, EXECUTE) for step in ancestry[:-1])
        )
        if not rights:
            return None
        memory_budget.take(len(ancestry) * memory_budget.ENTRY_BYTES)
        return Node(ancestry, rights)
