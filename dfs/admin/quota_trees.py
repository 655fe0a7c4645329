"""Sets and removes the quota of an existing tree.

The directory gets its quota first. Then, from the top down, each directory below it is set to
count its entries against that quota. New entries inherit the quota of their directory. So if this
ends early, repeating the command finishes the work.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from typing import TYPE_CHECKING

from dfs.client.quota_trees import pass_on
from dfs.client.shards import places
from dfs.client.tree import naming
from dfs.errors import Code, Failure, os_failure, quoted
from dfs.messages.operations import QuotaState, SetQuota
from dfs.messages.quotas import GetQuotas, Quotas, QuotaStatus

if TYPE_CHECKING:
    from dfs.admin.operator import Operator


async def set_quota(session: Operator, path: bytes, size: int | None, files: int | None) -> None:
    """Set limits for the directory. None keeps the present value. Raises Failure."""
    inode = await _directory(session, path)
    old = await quota_of(session, inode)
    if old is None and await places.junctions_below(session.client, inode):
        text = f"{quoted(path)} has volumes of other shards below it, and a quota ends at its shard"
        raise Failure(Code.CONFIG, f"{text}: give each of them a quota")
    files_max = (old.files_max if old else 0) if files is None else files
    bytes_max = (old.bytes_max if old else 0) if size is None else size
    is_known = old is not None and old.state == QuotaState.IN_FORCE
    with naming(path):
        if not is_known:
            await _set(session, inode, files_max, bytes_max, QuotaState.SETTING)
            await pass_on(session.client, inode)
        await _set(session, inode, files_max, bytes_max, QuotaState.IN_FORCE)


async def remove_quota(session: Operator, path: bytes) -> None:
    """Remove the directory's quota. Raises ENODATA if it has none."""
    inode = await _directory(session, path)
    if await quota_of(session, inode) is None:
        raise os_failure(errno.ENODATA, f"{quoted(path)} has no quota of its own")
    with naming(path):
        await _set(session, inode, 0, 0, QuotaState.REMOVING)
        await pass_on(session.client, inode)


async def all_quotas(
    session: Operator, on_failure: Callable[[Failure], None] | None = None
) -> list[QuotaStatus]:
    """Return the quotas of all directories, by path. `on_failure`: see `Client.clients`."""

    def rows_of(page: Quotas) -> tuple[QuotaStatus, ...]:
        return page.quotas

    return await places.in_all_shards(session.client, GetQuotas, rows_of, on_failure)


async def quota_of(session: Operator, inode: int) -> QuotaStatus | None:
    shard = await session.client.client_of(inode)
    page = await shard.cluster_call(GetQuotas(inode - 1), Quotas)
    return next((quota for quota in page.quotas if quota.inode == inode), None)


async def _directory(session: Operator, path: bytes) -> int:
    found = await session.tree.find(path)
    if not stat.S_ISDIR(found.mode):
        raise os_failure(errno.ENOTDIR, quoted(path))
    return found.inode


async def _set(session: Operator, inode: int, files: int, size: int, state: QuotaState) -> None:
    await session.client.perform(SetQuota(inode, files, size, int(state), session.caller))
