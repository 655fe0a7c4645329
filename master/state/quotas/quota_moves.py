"""Checks a rename between quotas before its rows are written. From level 13 on.

`dfs.rules.namespace.reassigning` has changed the rows. No inode enters or leaves a volume or a hold
by that. A quota refuses only if its own use grows, so one above both directories never does.
"""

import errno
from collections import Counter

from dfs.layout import ROOT_INODE
from dfs.messages.operations import QuotaState, Rename, RenameFlags
from dfs.rules.namespace.queries import find_inode, inode_record
from dfs.rules.namespace.quotas import Use
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import Readable, Tables
from master.state import trash
from master.state.quotas import quota_rules, quota_use, temporary_quotas
from master.state.quotas.quota_use import Quota
from master.state.volumes import volume_holds, volume_rows


def check(tables: Tables, rows: Rows, rename: Rename, session: int) -> None:
    """Raise EXDEV or EDQUOT."""
    if crosses_border(tables, rename):
        raise refusal(errno.EXDEV, f"name {rename.name!r}", "its volume or retention would change")
    used = quota_rules.uses_of(tables, rows)
    promised: list[Use] = []
    for nested, above in _moved_quotas(tables, rows):
        _check_nested(tables, nested, session)
        for quota, sign in ((nested.above, -1), (above, 1)):
            used.append(Use(quota, sign * nested.files_used, sign * nested.bytes_used))
            promised.append(Use(quota, sign * nested.promised_files, sign * nested.promised_bytes))
    files, size = _by_quota(tables, used)
    promised_files, promised_bytes = _by_quota(tables, promised)
    for number in files:
        record = quota_use.find(tables, number)
        assert record is not None
        record.promised_files += promised_files[number]
        record.promised_bytes += promised_bytes[number]
        quota_rules.left_of(record, Use(number, files[number], size[number]))


def crosses_border(tables: Readable, rename: Rename) -> bool:
    """Whether the two directories differ in their volumes or holds, or retention would fall."""
    old, new = rename.parent, rename.new_parent
    if not (find_inode(tables, old) and find_inode(tables, new)):
        return False  # the rule refuses it
    if _borders(tables, old) != _borders(tables, new):
        return True
    days = zip(_retention(tables, old), _retention(tables, new), strict=True)
    is_exchange = rename.flags == RenameFlags.EXCHANGE
    return any(after < before or (is_exchange and before < after) for before, after in days)


def _retention(tables: Readable, directory: int) -> tuple[int, int]:
    """Return for how many days the trash keeps removed names, and truncated contents."""
    tag = volume_rows.tag_of(tables, directory)
    return trash.days_of(tables, directory), trash.days_of(tables, tag or ROOT_INODE)


def _borders(tables: Readable, directory: int) -> list[int]:
    return [
        tag
        for tag in volume_rows.tags_from(tables, volume_rows.tag_of(tables, directory))
        if volume_rows.find(tables, tag) is not None or volume_holds.of_tag(tables, tag)
    ]


def _moved_quotas(tables: Tables, rows: Rows) -> list[tuple[Quota, int]]:
    """Return the quotas that get another one above them, each with that one."""
    found = []
    for inode in rows.touched():
        if inode.quota == inode.number != inode.parent and inode.nlink:
            quota, above = quota_use.find(tables, inode.number), rows.inode(inode.parent).quota
            if quota is not None and above != volume_rows.tag_of(
                tables, _parent(tables, inode.number)
            ):
                found.append((quota, above))
    return found


def _parent(tables: Readable, directory: int) -> int:
    return inode_record(tables, directory).parent


def _check_nested(tables: Readable, quota: Quota, session: int) -> None:
    about = f"directory {quota.directory}"
    is_in_force = quota.state == QuotaState.IN_FORCE
    if not (is_in_force or temporary_quotas.is_counted(tables, quota.directory, session)):
        # Inodes below it may still have the outer tag.
        raise refusal(errno.EXDEV, about, "a quota is being set just now")
    if any(
        volume_rows.covers(tables, quota.directory, h.inode) for h in volume_holds.listed(tables)
    ):
        raise refusal(errno.EXDEV, about, "is being moved to another shard")


def _by_quota(tables: Tables, uses: list[Use]) -> tuple[Counter[int], Counter[int]]:
    """Add up files and bytes for each quota, with those of the quotas below it."""
    files, size = Counter[int](), Counter[int]()
    for use in quota_use.summed(uses):
        for quota in quota_use.chain(tables, use.quota):
            files[quota.directory] += use.files
            size[quota.directory] += use.bytes
    return files, size
