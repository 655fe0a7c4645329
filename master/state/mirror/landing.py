"""Lands a round: moves its staged rows into the file system, in bounded steps (M2).

From `BeginLanding` to the last `LandRows` the rows are those of no moment, so the leader answers no
question about them. The flag is in the state, and any leader goes on.

Rows land inode by inode, through `effects.carry_out`, without the trash. An inode that the source
no longer has becomes an orphan, so programs that have it open read on. One that the mirror has
without a name loses all its rows before it gets the source's.

Half a round can have two directories inside each other. So quotas are unlinked from each other
meanwhile, and each counts only its own files. It counts one more, so that none is removed early.
"""

import errno
import stat
from collections.abc import Iterator
from itertools import islice

from msgspec.structs import replace

from dfs.layout import ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.mirror import DueSnapshot, Site, Verification
from dfs.rules.levels import CLOSED_PAST
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_blob, key, key_number, range_of
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.site_rows import LIMITS, TRASH_DAYS
from dfs.rules.namespace.tables import DENTRIES, DIRINDEX, INODES, ROW_TABLES, Tables
from master.state import trash
from master.state.commands import WakeKept
from master.state.files import effects
from master.state.mirror import records, staging
from master.state.mirror.commands import BeginLanding, LandRows
from master.state.packs import inode_classes
from master.state.quotas import quota_use
from master.state.quotas.quota_use import Quota
from master.state.transaction import Transaction
from master.state.trash import heirs
from master.state.trash.records import KEEPS
from master.tables import QUOTAS, SETTINGS

_COUNTS = ("files_used", "bytes_used", "promised_files", "promised_bytes")


def begin_landing(transaction: Transaction, command: BeginLanding) -> Done:
    """See `BeginLanding`. Raises ESTALE unless that round is complete."""
    tables, counters = transaction.tables, transaction.counters
    site = records.site_of(tables)
    round = site.round
    if round is None or round.number != command.round or round.cursor or site.is_landing:
        raise refusal(errno.ESTALE, f"round {command.round} of the mirror cannot land")
    counters.next_inode = max(counters.next_inode, round.mark.next_inode)  # M9
    _unlink_quotas(tables)
    records.put_site(tables, replace(site, is_landing=True, lineage=round.lineage))
    return land_rows(transaction, LandRows(command.limit))


def land_rows(transaction: Transaction, command: LandRows) -> Done:
    """See `LandRows`. Does nothing unless a round is landing."""
    tables, limit = transaction.tables, max(1, min(command.limit, staging.ROWS_MAX))
    site = records.site_of(tables)
    if not site.is_landing or site.round is None:
        return Done()
    prefix = records.staged_key(site.round.number, b"")
    staged = tables.scan(SETTINGS, prefix + command.start, prefix + site_rows.END)
    found = list(islice(staged, limit + 1))
    rows, landed, reclassed = transaction.rows(), 0, dict[int, int]()
    for record_key, stored in found[:limit]:
        at, value = record_key[len(prefix) :], decode_blob(stored)
        if records.is_row(at) and site_rows.table_of(at) == INODES:
            limit -= _clear_nameless(transaction, key_number(at), limit - landed)
            if limit <= landed:
                break
            _land_inode(tables, rows, key_number(at), value, reclassed)
        elif records.is_row(at):
            if site_rows.table_of(at) == DENTRIES and transaction.level >= CLOSED_PAST:
                heirs.follow_landing(tables, site_rows.key_of(at), value)
            _land_row(tables, rows, at, value)
        landed += 1
    effects.carry_out(transaction, rows, has_trash=False)
    for number, storage_class in reclassed.items():
        inode_classes.change_chunks(transaction, number, storage_class, 0)
    for record_key, stored in found[:landed]:
        staging.unstage(transaction, record_key, stored)
    if landed == len(found):
        _link_quotas(transaction)
        records.put_site(tables, _landed(site, transaction.now_ns))
    return Done()


def steps(tables: Tables, limit: int) -> Iterator[LandRows]:
    """Yield the commands that finish a landing. Apply each before you take the next."""
    start = b""
    while (site := records.site_of(tables)).is_landing and site.round is not None:
        start, _ = next(records.staged(tables, site.round.number, start), (start, b""))
        yield LandRows(limit, start)


def _landed(site: Site, now_ns: int) -> Site:
    assert site.round is not None
    round, mark, verification = site.round, site.round.mark, site.verification
    if round.repairs or (not round.base and not verification.depth):
        verification = Verification(ended_ns=now_ns, repaired=verification.repaired * round.repairs)
    is_received = mark.name and not round.repairs
    return replace(
        site,
        landed=mark,
        current_ns=site.current_ns if mark.name else max(site.current_ns, round.asked_ns),
        is_demoted=False,
        given=(),
        round=None,
        is_landing=False,
        due=DueSnapshot(mark.name, mark.token, mark.taken_ns) if is_received else None,
        refusal="",
        verification=verification,
    )


def _clear_nameless(transaction: Transaction, number: int, limit: int) -> int:
    """Remove up to `limit` rows of an inode without a name, except its own. Returns how many."""
    tables, rows = transaction.tables, transaction.rows()
    inode = find_inode(tables, number)
    if inode is None or inode.nlink:
        return 0
    for at in trash.records_of(tables, number, trash.LOOKS_AT):
        trash.forget(transaction, at)
    trash.wake_kept(transaction, WakeKept(number))
    found = list(islice(_keys_beside(tables, number), max(0, limit)))
    for table, row_key in found:
        rows.delete(table, row_key)
    effects.carry_out(transaction, rows, has_trash=False)
    return len(found)


def _keys_beside(tables: Tables, number: int) -> Iterator[tuple[str, bytes]]:
    for table in ROW_TABLES[1:]:
        yield from ((table, row_key) for row_key, _ in tables.scan(table, *range_of(number)))


def _land_inode(
    tables: Tables, rows: Rows, number: int, value: bytes, reclassed: dict[int, int]
) -> None:
    own = find_inode(tables, number)
    if value:
        inode = Inode.decode(number, value)
        inode.atime_ns = inode.atime_ns or (own.atime_ns if own else inode.mtime_ns)
        inode.clones = own.clones if own else 0
        if own and number == ROOT_INODE:
            inode.btime_ns = own.btime_ns  # it identifies the cluster
        if own and own.storage_class != inode.storage_class:
            reclassed[number] = inode.storage_class
        if inode.quota and quota_use.find(tables, inode.quota) is None:
            _put_quota(tables, Quota(inode.quota, files_used=1))
        rows.put(INODES, key(number), inode.encode())
    elif own:
        own.nlink = own.entries = 0
        rows.put(INODES, key(number), own.encode())


def _land_row(tables: Tables, rows: Rows, at: bytes, value: bytes) -> None:
    table, inode = site_rows.table_of(at), rows.get(INODES, at[:8])
    if table == TRASH_DAYS:
        if value:
            tables.put(SETTINGS, KEEPS + at[:8], value)
        else:
            tables.delete(SETTINGS, KEEPS + at[:8])
    elif table == LIMITS:
        if value and (quota := quota_use.find(tables, key_number(at))):
            quota.state, quota.files_max, quota.bytes_max = site_rows.decode_limits(value)
            _put_quota(tables, quota)
    elif value:
        rows.put(table, site_rows.key_of(at), value)
    elif table in (DENTRIES, DIRINDEX) or (inode and Inode.links_of(inode)):
        rows.delete(table, site_rows.key_of(at))  # the reaper removes the others of an orphan


# -- quotas


def _quotas(tables: Tables) -> dict[int, Quota]:
    found = (Quota.decode(key_number(at), value) for at, value in tables.scan(QUOTAS))
    return {quota.directory: quota for quota in found}


def _put_quota(tables: Tables, quota: Quota) -> None:
    tables.put(QUOTAS, key(quota.directory), quota.encode())


def _add(quota: Quota, other: Quota, times: int) -> None:
    for count in _COUNTS:
        setattr(quota, count, max(0, getattr(quota, count) + times * getattr(other, count)))


def _unlink_quotas(tables: Tables) -> None:
    quotas = _quotas(tables)
    for whole in _quotas(tables).values():
        if whole.above in quotas:
            _add(quotas[whole.above], whole, -1)
    for quota in quotas.values():
        quota.above, quota.files_used = 0, quota.files_used + 1
        _put_quota(tables, quota)


def _link_quotas(transaction: Transaction) -> None:
    tables = transaction.tables
    quotas, alone = _quotas(tables), _quotas(tables)
    for number, quota in quotas.items():
        quota.files_used = alone[number].files_used = max(0, quota.files_used - 1)
        above = _quota_above(tables, number)
        if all(one is not quota for one in _chain(quotas, above)) and above in quotas:
            quota.above = above
    for number, own in alone.items():
        for quota in _chain(quotas, quotas[number].above):
            _add(quota, own, 1)
    for quota in quotas.values():
        _put_quota(tables, quota)
    for quota in quotas.values():
        if not quota.files_used:
            quota_use.remove(transaction, quota.directory)


def _chain(quotas: dict[int, Quota], number: int) -> Iterator[Quota]:
    while number in quotas:
        yield quotas[number]
        number = quotas[number].above


def _quota_above(tables: Tables, number: int) -> int:
    directory = find_inode(tables, number)
    if not directory or not directory.nlink or not stat.S_ISDIR(directory.mode):
        return 0
    parent = None if number == ROOT_INODE else find_inode(tables, directory.parent)
    return parent.quota if parent else 0
