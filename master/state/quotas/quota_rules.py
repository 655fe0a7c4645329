"""Enforces quotas: the operations that set them, and the check of operations that use them.

An operation is refused (EDQUOT) if it would exceed the quota of a directory or of one above it.
Operations that a client has already answered by itself are not refused. So the client reserves
quota first (`TakeRoom`). A reservation counts as used until the session uses it or gives it back.
So no operation that was requested after a quota was set can exceed that quota.
"""

import errno

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.metadata import RoomTaken
from dfs.messages.operations import InheritQuota, QuotaState, SetQuota, TakeRoom, TemporaryStep
from dfs.rules.namespace import quotas
from dfs.rules.namespace.quotas import Use
from dfs.rules.namespace.records import NUMBER_END, Inode, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import INODES, Tables
from master import tables as names
from master.state.files import effects
from master.state.old_levels import ACCESS_RULES
from master.state.quotas import quota_use, temporary_quotas
from master.state.quotas.quota_use import Quota
from master.state.transaction import Transaction
from master.state.volumes import volume_rows

ESTIMATE_ERROR_BYTES = 4 << 20  # writes to chunks may use more than their client has reserved
EXEMPT_PURPOSE = "erasure"  # of `master.own_client`; from level 19 on
MORE_OF_FREE = 8  # beyond its need, a session gets at most 1/8 of the free quota


def check(transaction: Transaction, rows: Rows) -> None:
    """Raises EDQUOT if the changes of an operation would exceed a quota."""
    for use in uses_of(transaction.tables, rows):
        if (use.files > 0 or use.bytes > 0) and not _is_exempt(transaction):
            _remaining(transaction.tables, use)


def _is_exempt(transaction: Transaction) -> bool:
    """An erasure rewrites records of the gateways, which count against a quota on the root."""
    sender = transaction.sender if transaction.level >= ACCESS_RULES else 0
    session = transaction.find_session(sender) if sender else None
    if session is None or not session.client.startswith(f"{EXEMPT_PURPOSE}, "):
        return False
    return transaction.check_rows is None  # which a credential's session has


def uses_of(tables: Tables, rows: Rows) -> list[Use]:
    """Return how the changed inodes change the use of each quota."""
    found: list[Use] = []
    for inode in rows.touched():
        stored = tables.get(INODES, key(inode.number))
        if inode.quota or quota_use.concerns(stored):
            before = None if stored is None else Inode.decode(inode.number, stored)
            found += quotas.uses(before, inode)
    return quota_use.summed(found)


def check_answered(transaction: Transaction, use: Use) -> int:
    """Raise EDQUOT if an answered operation fits neither its reservation nor the quota.

    Returns how many files are certainly still reserved after it.
    """
    files, size = quota_use.reservation_of(transaction, transaction.sender, use.quota)
    spent_files, spent_bytes = transaction.quota_growth.get(use.quota, (0, 0))
    lacks_files = use.files > 0 and spent_files + use.files > files
    lacks_bytes = use.bytes > 0 and spent_bytes + use.bytes > size
    if not (lacks_files or lacks_bytes):
        return max(0, files - spent_files - use.files)
    quota_use.settle(transaction)
    for quota in quota_use.chain(transaction.tables, use.quota):
        files_used = quota.files_used + use.files
        bytes_used = quota.bytes_used + use.bytes - ESTIMATE_ERROR_BYTES
        _left(quota.directory, quota.files_max, files_used, quota.promised_files, grows=lacks_files)
        _left(quota.directory, quota.bytes_max, bytes_used, quota.promised_bytes, grows=lacks_bytes)
    return 0


def _remaining(tables: Tables, use: Use) -> Use:
    """Return what is left of the quota after that use. Raises EDQUOT if the use does not fit."""
    files_left = bytes_left = NUMBER_END
    for quota in quota_use.chain(tables, use.quota):
        left = left_of(quota, use)
        files_left, bytes_left = min(files_left, left.files), min(bytes_left, left.bytes)
    return Use(use.quota, files_left, bytes_left)


def left_of(quota: Quota, use: Use) -> Use:
    """Like `_remaining`, without the quotas above it."""
    files = quota.files_max, quota.files_used + use.files, quota.promised_files
    size = quota.bytes_max, quota.bytes_used + use.bytes, quota.promised_bytes
    files_left = _left(quota.directory, *files, grows=use.files > 0)
    return Use(quota.directory, files_left, _left(quota.directory, *size, grows=use.bytes > 0))


def _left(directory: int, most: int, used: int, promised: int, *, grows: bool) -> int:
    most = most or NUMBER_END
    if grows and used + promised > most:
        about = refusal(errno.EDQUOT, f"directory {directory}")
        detail = quotas.PROMISED if used <= most else ""
        raise Failure(Code.ERRNO, about.message, errno=errno.EDQUOT, detail=detail)
    return max(0, most - used - promised)


def reserve_quota(transaction: Transaction, operation: TakeRoom) -> RoomTaken:
    """Reserve or release quota, see `TakeRoom`. A quota that was removed is unlimited."""
    files, size = operation.files, operation.bytes
    more_files, more_bytes = operation.more_files, operation.more_bytes
    is_number = 0 < operation.quota < NUMBER_END
    if not is_number or min(files, size, more_files, more_bytes) < 0:
        raise refusal(errno.EINVAL, f"a reservation of {files} files and {size} bytes")
    if operation.back:
        some = (files, size) if files or size else None
        quota_use.give_back(transaction, transaction.sender, operation.quota, some)
        return RoomTaken(0, 0)
    wanted = (
        Use(operation.quota, 0, 0) if _is_exempt(transaction) else Use(operation.quota, files, size)
    )
    left = _remaining(transaction.tables, wanted)
    files += min(more_files, left.files // MORE_OF_FREE)
    size += min(more_bytes, left.bytes // MORE_OF_FREE)
    if quota_use.find(transaction.tables, operation.quota) is not None:
        had = quota_use.reservation_of(transaction, transaction.sender, operation.quota)
        sums = had[0] + files, had[1] + size
        quota_use.put_reservation(transaction, transaction.sender, operation.quota, *sums)
        quota_use.add(transaction, Use(operation.quota, 0, 0), files, size)
    return RoomTaken(files, size)


# -- setting quotas


def set_quota(transaction: Transaction, rows: Rows, operation: SetQuota) -> Done:
    """Set the limits, which apply at once.

    Existing entries count once `InheritQuota` reached them.
    """
    limits = operation.files_max, operation.bytes_max
    if not all(0 <= n < NUMBER_END for n in limits) or operation.state not in list(QuotaState):
        raise refusal(errno.EINVAL, f"quota of inode {operation.inode}")
    if operation.temporary == TemporaryStep.END:
        temporary_quotas.end(transaction.tables, operation.inode)
        return Done()
    before = rows.inode(operation.inode).quota
    if operation.state == QuotaState.REMOVING:
        volume_rows.must_not_be_volume(transaction.tables, operation.inode)
    done = quotas.set_quota(rows, operation)
    temporary_quotas.follow(transaction, operation)
    quota = quota_use.find(transaction.tables, operation.inode)
    if quota is None and operation.state == QuotaState.REMOVING:
        return done
    above = 0 if before == operation.inode else before  # a damaged state may lack its record
    quota = quota or Quota(operation.inode, above=above)
    quota.state = operation.state
    quota.files_max, quota.bytes_max = limits
    transaction.tables.put(names.QUOTAS, key(quota.directory), quota.encode())
    effects.carry_out(transaction, rows)
    return done


def inherit_quota(transaction: Transaction, rows: Rows, operation: InheritQuota) -> Done:
    """Count entries against another quota.

    An entry with its own quota brings the use below it along.
    """
    done = quotas.inherit_quota(rows, operation)
    for inode in list(quotas.children(rows, operation)):
        if inode.quota == inode.number:
            quota_use.follow_move(transaction, rows, inode)
    effects.carry_out(transaction, rows)
    return done
