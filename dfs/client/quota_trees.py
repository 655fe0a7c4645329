"""Passes a directory's quota on to its tree, and renames files and trees between quotas.

The leader renames a small tree in one operation. A larger one first gets a temporary quota, which
counts it. It then moves like any directory with a quota: in one operation, and only if it fits.
Removing the temporary quota reassigns its inodes. The leader does that if this client dies.

One operation for a large tree would stall the masters for longer than an election timeout. Nor can
the tags follow after the rename: volumes and holds rely on a tag to say which directories are above
an inode. A mirror that is promoted during the steps keeps the temporary quota, which has no limits.
"""

from __future__ import annotations

import errno
import logging
import stat
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import trio
from msgspec.structs import replace

from dfs.client.paging import PAGE_ENTRIES, entries_of
from dfs.errors import Failure, ignoring
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Answer
from dfs.messages.operations import (
    InheritQuota,
    QuotaState,
    Rename,
    RenameFlags,
    SetQuota,
    TemporaryStep,
)
from dfs.messages.quotas import GetQuotas, Quotas
from dfs.rules.namespace import flags, reassigning
from dfs.rules.namespace.refusals import refusal
from dfs.runtime.shielding import run_shielded

if TYPE_CHECKING:
    from dfs.client.client import Client
    from dfs.client.masters.session import ClientSession

log = logging.getLogger(__name__)

TREE_NAMES_MAX = 100_000  # a mount's kernel locks both directories until the rename returns

OnEntry = Callable[[Attributes], None]


async def pass_on(client: Client, top: int, on_entry: OnEntry = lambda _: None) -> None:
    """Count everything below the directory against the directory's own quota."""
    waiting = [top]
    while waiting:
        directory = waiting.pop()
        try:
            waiting += await _pass_to_entries(client, directory, on_entry)
        except Failure as failure:
            if failure.errno != errno.ENOENT or directory == top:
                raise  # otherwise it was removed meanwhile


async def _pass_to_entries(client: Client, directory: int, on_entry: OnEntry) -> list[int]:
    """Change the directory's entries, and return those that have entries themselves.

    It continues until an empty page, because entries that are renamed meanwhile move to the end.
    """
    found: list[int] = []
    cookie = 0
    while True:
        page = await client.read_directory(directory, cookie, PAGE_ENTRIES)
        if not page.entries:
            return found
        entries = [one.attributes for one in page.entries if one.name not in (b".", b"..")]
        for entry in entries:
            on_entry(entry)
        last = page.entries[-1].cookie
        await client.perform(InheritQuota(directory, cookie, last))
        cookie = last
        found += [entry.inode for entry in entries if _passes_on(entry)]


def _passes_on(entry: Attributes) -> bool:
    is_directory = stat.S_ISDIR(entry.mode) and not entry.flags & flags.JUNCTION
    return is_directory and entry.quota != entry.inode


# -- renames


async def rename(client: Client, operation: Rename, session: ClientSession | None) -> Answer:
    """Carry out a rename between quotas. Raises EXDEV and EDQUOT, and nothing has moved then."""
    shared = client.shared
    operation = replace(operation, reassigns_max=reassigning.NAMES_MAX)
    perform = partial(shared.sessions.perform, operation, session=session)
    try:
        return await shared.quotas.patiently(perform)
    except Failure as failure:
        can_count = client.rights is None and operation.flags != RenameFlags.EXCHANGE
        if failure.detail != reassigning.TOO_LARGE or not can_count:
            raise
    top = (await client.lookup(operation.parent, operation.name)).inode
    await _Survey(client, top, operation.caller).read()
    clean_up = partial(run_shielded, shared.nursery, partial(remove_temporary, client, top))
    try:
        await _take_step(client, top, TemporaryStep.BEGIN)
    except trio.Cancelled:  # it may be in the log already; after a refusal the quota is another's
        await clean_up()
        raise
    try:
        await _Survey(client, top, operation.caller).count()
        await _take_step(client, top, TemporaryStep.COUNTED)
        return await shared.quotas.patiently(perform)
    finally:
        await clean_up()


async def remove_temporary(client: Client, top: int) -> None:
    """Remove a tree's temporary quota. If that fails, the leader tries again later."""
    try:
        # The tree may be gone, or an operator may have made the quota a lasting one.
        with ignoring(errno.ENOENT, errno.EXDEV):
            await _take_step(client, top, TemporaryStep.REMOVE)
            await pass_on(client, top)
        await _take_step(client, top, TemporaryStep.END)
    except Failure as failure:
        log.info("directory %d keeps its temporary quota for now: %s", top, failure.message)


async def _take_step(client: Client, top: int, step: TemporaryStep) -> None:
    state = QuotaState.SETTING if step < TemporaryStep.REMOVE else QuotaState.REMOVING
    await client.perform(SetQuota(top, 0, 0, int(state), ROOT, temporary=int(step)))


class _Survey:
    """One walk of a large tree. It raises EXDEV where the masters would for a small one."""

    def __init__(self, client: Client, top: int, caller: Credentials) -> None:
        self._client = client
        self._caller = caller
        self._top = top
        self._names = 1
        self._links: dict[int, int] = {}  # of the files that have several
        self._links_met = Counter[int]()
        self._nested_quotas: list[int] = []

    async def read(self) -> None:
        """Walk without changing anything."""
        waiting = [self._top]
        while waiting:
            with ignoring(errno.ENOENT):
                async for entry in entries_of(self._client, waiting.pop()):
                    self._add(entry.attributes)
                    if _passes_on(entry.attributes):
                        waiting.append(entry.attributes.inode)
        await self._finish()

    async def count(self) -> None:
        """Walk, and count each inode against the temporary quota."""
        await pass_on(self._client, self._top, self._add)
        await self._finish()

    def _add(self, entry: Attributes) -> None:
        self._names += 1
        if self._names > TREE_NAMES_MAX:
            raise self._refusal("has too many names for a rename between quotas")
        if entry.flags & flags.JUNCTION:
            raise self._refusal("has a volume of another shard, and a quota ends at its shard")
        reassigning.check_access(entry, self._caller)
        if entry.quota == entry.inode:
            self._nested_quotas.append(entry.inode)
        elif entry.nlink > 1 and not stat.S_ISDIR(entry.mode):
            self._links[entry.inode] = entry.nlink
            self._links_met[entry.inode] += 1

    async def _finish(self) -> None:
        if any(links > self._links_met[inode] for inode, links in self._links.items()):
            raise self._refusal("has a file with a hard link that would stay")
        for inode in self._nested_quotas:
            page = await self._client.cluster_call(GetQuotas(inode - 1), Quotas)
            if any(one.inode == inode and one.state != QuotaState.IN_FORCE for one in page.quotas):
                raise self._refusal("a quota is being set just now")

    def _refusal(self, reason: str) -> Failure:
        return refusal(errno.EXDEV, f"directory {self._top}", reason)
