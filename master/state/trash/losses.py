"""Records what operations lose, while they are applied, and decides for how long it is kept.

**For how long.** 24 times as long as the directory has had the name, 30 days at most. So a thesis
that was begun today stays for weeks. What compilers and databases make and delete goes soon: a
removed name is not recorded at all if it would be kept for less than ten minutes. But a name that
the client has shown in a listing may be part of a tree that is being removed (`trees`), and is
always recorded. Replacing a file does not restart the count, nor does making it again within a
minute after it was removed or moved away (`name_ages`). `SetKeep` changes the 30 days for a
directory and all below it. What a person removes or replaces by hand is kept for the full time: the
operation says so (`Keep`).
"""

import stat
from collections.abc import Iterable
from itertools import product

from dfs.errors import Code, ignoring
from dfs.layout import ROOT_INODE
from dfs.messages.common import Credentials
from dfs.messages.operations import (
    CREATING,
    Keep,
    QuotaState,
    RemoveDirectory,
    RemoveXattr,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.messages.trash import How
from dfs.rules.levels import CLOSED_PAST
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import (
    ID_END,
    TIME_MAX_NS,
    Inode,
    decode_entry,
    key,
    key2,
    key_number,
    range_of,
)
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import CONTENTS, DENTRIES, EXTENTS, INODES, XATTRS, Tables
from master.state.commands import RestoreName
from master.state.files import copy_moves
from master.state.identities import records as identities
from master.state.level import level_at_least
from master.state.old_levels import IDENTITY
from master.state.quotas import quota_use
from master.state.transaction import Transaction
from master.state.trash import (
    fates,
    heirs,
    name_ages,
    openings,
    records,
    trash_usage,
    trees,
    versions,
)
from master.state.trash.fates import Left
from master.state.trash.name_ages import GAP_NS, Age
from master.state.trash.records import (
    DAY_NS,
    DAYS_MAX,
    HIDDEN,
    LEVEL,
    TREES_LEVEL,
    Found,
    Lost,
    of_name,
)
from master.state.trash.versions import BACKUP
from master.state.volumes import volume_rows
from master.tables import SETTINGS

TIMES_AS_LONG = 24
LEAST_NS = 60 * 10**9  # what would be kept for a shorter time is not recorded
LEAST_REMOVED_NS = 600 * 10**9  # the same for names that do not go on with another file
BRIEF_NS = LEAST_NS // TIMES_AS_LONG  # a file that lives for a shorter time is brief
BACKDATED_MAX_NS = 600 * 10**9  # for what a credential loses
BRIEF_MAX = 16  # more brief files in a row do not inherit a name's age: they are locks or journals
_OPENING = (SetAttributes, SetXattr, RemoveXattr, RestoreName)

Entries = list[tuple[bytes, int]]  # keys of `dentries`, and their inodes
_Left = tuple[bytes, int, int]  # a key of `dentries`, with the inode and the cookie that it had


def follow(transaction: Transaction, changes: Changes) -> None:
    """Record what is lost by an operation's changes, which are not written yet."""
    if transaction.level < LEVEL or type(transaction.operation) in CREATING:
        return
    if transaction.level >= CLOSED_PAST and _may_open(transaction.operation):
        openings.follow(transaction.tables, changes, _lost_ns(transaction) or transaction.now_ns)
    keeps_sizes = type(transaction.operation) in (Unlink, Rename)
    emptied = [] if keeps_sizes else _emptied(transaction, changes)
    if DENTRIES in changes:
        _follow_names(transaction, changes)
    for before in emptied:
        _lose_contents(transaction, changes, before)


def _may_open(operation: object) -> bool:
    """Whether the operation can change who reaches a directory."""
    if type(operation) is Rename:
        return operation.parent != operation.new_parent
    return type(operation) in _OPENING


def _follow_names(transaction: Transaction, changes: Changes) -> None:
    gone, moved = _left_entries(transaction.tables, changes)
    for at, inode, cookie in gone:
        after = changes[DENTRIES][at]
        is_displaced = after is not None and identities.are_other_files(
            transaction.tables, changes, inode, decode_entry(after)[0]
        )
        _lose_name(
            transaction, at, inode, cookie, replaced=after is not None, is_final=is_displaced
        )
    if not moved:
        return
    # All are looked up first: two names may be exchanged.
    moves = [
        (at, inode, of_name(transaction.tables, key_number(at), at[8:])) for at, inode, _ in moved
    ]
    found = {number: find_inode(transaction.tables, number) for _, number, _ in moved}
    if transaction.level >= CLOSED_PAST:
        places = {decode_entry(after)[0]: at for at, after in changes[DENTRIES].items() if after}
        for at, number, earlier in moves:
            if before := found[number]:
                heirs.follow_move(transaction.tables, at, places[number], before, earlier)
    for at, number, earlier in moves:
        if changes[DENTRIES][at] is None:
            _note_move(transaction, at, found[number], earlier)
    if transaction.level >= TREES_LEVEL:
        versions.take_along(transaction, changes, moves)


def who(tables: Tables, caller: Credentials) -> int:
    """Return the user whom the trash names for what this caller loses."""
    is_shared = caller.actor is not None and level_at_least(tables, TREES_LEVEL)
    uid = caller.actor or 0 if is_shared else caller.uid
    return uid if 0 <= uid < ID_END else ID_END - 1  # records have 32 bits for it


def are_first_losses(
    tables: Tables, unlinks: Iterable[Unlink | RemoveDirectory], least_inode: int = 0
) -> bool:
    """Whether each removal adds one record at most, and all that it needs for that can be read.

    So none of the names has records. Nor does one lead to an inode below `least_inode`, or to one
    that may pass on its identity.
    """
    directories: dict[int, bool] = {}  # whether it may have records
    users, has_identities = set[int](), identities.are_in_use(tables)
    for unlink in unlinks:
        at = key(unlink.parent) + unlink.name
        if unlink.keep or at.endswith(BACKUP) or name_ages.find(tables, at):
            return False
        if unlink.called_ns > TIME_MAX_NS:
            return False
        if unlink.parent not in directories:
            directories[unlink.parent] = _may_have_records(tables, unlink.parent)
        if directories[unlink.parent] and of_name(tables, unlink.parent, unlink.name, notes=True):
            return False
        entry = tables.get(DENTRIES, at)
        if entry is None:  # its creation is not applied yet, nor perhaps that of its directory
            if unlink.listed and find_inode(tables, unlink.parent) is None:
                return False
        elif inode := find_inode(tables, decode_entry(entry)[0]):
            if inode.number < least_inode or fates.find(tables, inode.number):
                return False
            if has_identities and identities.version_of(tables, inode.number):
                return False
            trash_usage.weigh(tables, inode)
        users.add(who(tables, unlink.caller))
    with ignoring(Code.DISK):  # a removal that is not recorded does not need these
        for directory in directories:
            records.days_of(tables, directory)
            trees.removals(tables, directory)
            if fates.has_vacancies(tables, directory):
                return False
        for uid, load in product(sorted(users), trash_usage.Load):
            records.count(tables)
            trash_usage.share_of(tables, trash_usage.share_key(load, uid))
        return True
    return False


def _may_have_records(tables: Tables, directory: int) -> bool:
    """A scan of many new records is slow. So only a directory without their sum is scanned."""
    if tables.get(SETTINGS, trees.REMOVALS + key(directory)) is not None:
        return True
    start, end = range_of(directory)
    return any(tables.scan(SETTINGS, records.NAMES + start, records.NAMES + end))


def _left_entries(tables: Tables, changes: Changes) -> tuple[list[_Left], list[_Left]]:
    """Return the names that no longer lead to their inodes: the lost ones, and the moved ones."""
    left: list[_Left] = []
    led_to: set[int] = set()
    for at, after in changes[DENTRIES].items():
        if after is not None:
            led_to.add(decode_entry(after)[0])
        before = tables.get(DENTRIES, at)
        if before is not None and before != after:
            left.append((at, *decode_entry(before)))
    if not led_to:
        return left, []
    return [one for one in left if one[1] not in led_to], [one for one in left if one[1] in led_to]


def _emptied(transaction: Transaction, changes: Changes) -> list[Inode]:
    """Return the files that are being truncated to 0 bytes, as they were."""
    found = []
    for at, after in changes.get(INODES, {}).items():
        if after is None or not Inode.links_of(after) or not stat.S_ISREG(Inode.mode_of(after)):
            continue
        if Inode.size_of(after) and key_number(at) != transaction.empties:
            continue
        before = transaction.tables.get(INODES, at)
        if before is not None and Inode.size_of(before) > Inode.size_of(after):
            found.append(Inode.decode(key_number(at), before))
    return found


def _lose_name(
    transaction: Transaction, at: bytes, number: int, cookie: int, *, replaced: bool, is_final: bool
) -> None:
    """A file that another one displaces `is_final`. It counts as deleted, not as a version."""
    tables, directory = transaction.tables, key_number(at)
    row, above = tables.get(INODES, key(number)), tables.get(INODES, at[:8])
    if row is None or above is None:
        return
    if at[8:].startswith(HIDDEN) and not _would_hide_records(transaction, number):
        return
    inode, mtime_ns = Inode.decode(number, row), Inode.mtime_of(above)
    earlier, has_trees = of_name(tables, directory, at[8:]), transaction.level >= TREES_LEVEL
    age, is_listed = _leave(transaction, at, inode, earlier), _is_listed(transaction, cookie)
    has_versions, has_moved = bool(earlier), False
    if not replaced and transaction.level >= IDENTITY:
        may_have_moved = (
            has_versions
            or identities.version_of(tables, number) is not None
            or copy_moves.is_expected(transaction, number)
        )
        has_moved = may_have_moved and (
            versions.follow_copy(transaction, at, inode, earlier)
            or copy_moves.leaves_shard(transaction, at, number)
        )
        is_final = has_moved or _is_by_gateway(transaction)
    if not (replaced or is_listed or is_final) and (saved := _saved_over(transaction, at, number)):
        at, age, replaced, has_versions = at.removesuffix(BACKUP), saved, True, True
    how = How.REPLACED if replaced else How.REMOVED
    least_ns, own = trees.PART_NS * is_listed, None
    if earlier and transaction.level >= IDENTITY and (is_final or not replaced):
        least_ns = max(least_ns, versions.kept_until(earlier) - transaction.now_ns)
    if stat.S_ISDIR(inode.mode) and has_trees:
        own = _removal_of(transaction, inode)
        least_ns = max(least_ns, own.ends_ns - transaction.now_ns)
    lost = _record(
        transaction,
        at,
        how,
        inode,
        age,
        mtime_ns,
        days_at=directory,
        least_ns=least_ns,
        is_final=is_final,
    )
    if transaction.level >= CLOSED_PAST:
        loss = heirs.Loss(at, inode, _left(transaction, how, is_final=is_final), bool(lost))
        heirs.follow_loss(tables, loss if replaced else _with_move(transaction, loss), earlier)
    if lost is not None and has_versions:
        versions.thin_out(transaction, at)
    if lost is None or not has_trees:
        return
    if own is not None:
        trees.put_removals(tables, number, own)
    began_ns = lost.lost_ns if own is None else own.began_ns
    trees.note_loss(tables, directory, lost, None if replaced else began_ns)


def _with_move(transaction: Transaction, loss: heirs.Loss) -> heirs.Loss:
    """If a removal ends a move, add the copy, or that it cannot be found."""
    at, inode = loss.at, loss.inode
    if not copy_moves.may_be_moved(transaction, at, inode.number):
        return loss
    if copy := copy_moves.copy_of(transaction, at, inode):
        return loss._replace(copy=copy)
    return loss._replace(left=Left.UNTRACED)


def _left(transaction: Transaction, how: How, *, is_final: bool) -> Left:
    """Return what `heirs.left_by` will say of a loss, if the trash records it."""
    if is_final or (how == How.REMOVED and transaction.keep == Keep.ALONE):
        return Left.DELETED
    return Left.REMOVED if how == How.REMOVED else Left.REPLACED


def _would_hide_records(transaction: Transaction, inode: int) -> bool:
    """Whether a credential removes a directory or file through which the trash reaches others."""
    return transaction.is_limited and records.next_holder(transaction.tables, inode - 1) == inode


def _removal(transaction: Transaction) -> Unlink | RemoveDirectory | None:
    """Return the operation, if it removes a name and the level allows to use all of its fields."""
    operation = transaction.operation
    has_trees = transaction.level >= TREES_LEVEL
    return operation if has_trees and isinstance(operation, (Unlink, RemoveDirectory)) else None


def _is_by_gateway(transaction: Transaction) -> bool:
    removal = transaction.operation
    return type(removal) is Unlink and bool(removal.keep or removal.is_final)


def _is_listed(transaction: Transaction, cookie: int) -> bool:
    """Whether a program may have found the name that is removed in a listing."""
    removal = _removal(transaction)
    if removal is None or not removal.listed:
        return False
    return not 0 <= removal.listed < cookie


def _lost_ns(transaction: Transaction) -> int:
    """Return the time of the loss: that of the client's call, which may be committed much later."""
    removal = _removal(transaction)
    lost_ns = transaction.called_ns if transaction.level >= TREES_LEVEL else 0
    if removal is not None and removal.called_ns > 0:
        lost_ns = removal.called_ns
    if lost_ns and transaction.is_limited:  # the retention of a tree counts from this time
        return min(max(lost_ns, transaction.now_ns - BACKDATED_MAX_NS), transaction.now_ns)
    return lost_ns


def _removal_of(transaction: Transaction, directory: Inode) -> trees.Removals:
    """Return the sum of a directory that is removed now, with its quota."""
    operation, lost_ns = _removal(transaction), _lost_ns(transaction) or transaction.now_ns
    began_ns = operation.began_ns if isinstance(operation, RemoveDirectory) else 0
    is_run = transaction.keep == Keep.IN_RUN and transaction.level >= IDENTITY
    if transaction.keep and not began_ns and not is_run:
        # A gateway, which marks what does not belong to the tree.
        began_ns = lost_ns - trees.PART_NS
    own = trees.of_removal(transaction.tables, directory.number, lost_ns, began_ns)
    quota = quota_use.find(transaction.tables, directory.number)
    if quota is None or quota.state == QuotaState.REMOVING:
        return own
    return own._replace(has_quota=True, files_max=quota.files_max, bytes_max=quota.bytes_max)


def _saved_over(transaction: Transaction, at: bytes, inode: int) -> Age | None:
    """Return the age of `name` if the file has just become `name~`, and a new one has `name`."""
    if not at.endswith(BACKUP) or transaction.keep:
        return None
    tables, original = transaction.tables, at.removesuffix(BACKUP)
    age = name_ages.find(tables, original)
    if age is None or age.inode != inode or transaction.now_ns > age.left_ns + GAP_NS:
        return None
    return None if tables.get(DENTRIES, original) is None else age


def _note_move(
    transaction: Transaction, at: bytes, inode: Inode | None, earlier: list[Found]
) -> None:
    """Note the age of a name that a file is moved away from, unless it is too young to count."""
    tables = transaction.tables
    if inode is None:
        name_ages.drop(tables, at)
        return
    age = _leave(transaction, at, inode, earlier)
    if TIMES_AS_LONG * (age.left_ns - age.since_ns) >= LEAST_REMOVED_NS:
        name_ages.note(tables, at, age)


def _leave(transaction: Transaction, at: bytes, inode: Inode, earlier: list[Found]) -> Age:
    """Return the age of a name that this inode leaves now, and drop the note on the name.

    `earlier` is what has been lost under it.
    """
    tables, now_ns, born_ns = transaction.tables, transaction.now_ns, inode.btime_ns
    is_brief = now_ns - born_ns < BRIEF_NS
    own = Age(inode.number, now_ns, born_ns, int(is_brief))
    before = name_ages.drop(tables, at)
    for _, lost in earlier[-1:]:
        if before is not None and before.left_ns >= lost.lost_ns:
            break
        if lost.how != How.REMOVED:  # the name has gone on with another file
            return own._replace(since_ns=min(born_ns, lost.since_ns))
        before = Age(lost.inode, lost.lost_ns, lost.since_ns, lost.brief)
    if before is None or stat.S_ISDIR(inode.mode) or born_ns > before.left_ns + GAP_NS:
        return own
    brief = before.brief + 1 if is_brief else 0
    since_ns = min(born_ns, before.since_ns)
    return own if brief > BRIEF_MAX else own._replace(since_ns=since_ns, brief=brief)


def _lose_contents(transaction: Transaction, changes: Changes, before: Inode) -> None:
    """Give a file's old contents to another inode.

    A file of many chunks is truncated in steps, from its end. What a step cuts off joins what the
    steps before it did. If the client dies between two steps, the file still has the rest.
    """
    tables, file = transaction.tables, before.number
    kept = _of_last_step(tables, before) or _new_version(transaction, changes, before)
    if kept is None:
        return
    after = Inode.decode(file, changes[INODES][key(file)] or b"")
    kept.extents += before.extents - after.extents
    kept.blocks += before.blocks - after.blocks
    kept.data_version = after.data_version
    gone = [k for k, v in changes.get(EXTENTS, {}).items() if v is None and k[:8] == key(file)]
    for old in gone:
        changes[EXTENTS][key2(kept.number, key_number(old, 8))] = tables.get(EXTENTS, old)
    changes[INODES][key(kept.number)] = kept.encode()


def _of_last_step(tables: Tables, file: Inode) -> Inode | None:
    """Return the inode with what the last step has cut off this file, if that was the last change
    of its data."""
    earlier = of_name(tables, file.number, b"")
    number = earlier[-1][1].inode if earlier else 0
    row = tables.get(INODES, key(number)) if number else None
    kept = None if row is None else Inode.decode(number, row)
    return kept if kept is not None and kept.data_version == file.data_version else None


def _new_version(transaction: Transaction, changes: Changes, before: Inode) -> Inode | None:
    """Return a new inode for a file's contents, without chunks yet. None: they are not kept."""
    tables, file, number = transaction.tables, before.number, transaction.take_number()
    how, mtime_ns, days_at = How.EMPTIED, before.mtime_ns, before.quota or ROOT_INODE
    age = _leave(transaction, key(file), before, of_name(tables, file, b""))._replace(inode=number)
    if not _record(transaction, key(file), how, before, age, mtime_ns, days_at=days_at):
        return None
    versions.thin_out(transaction, key(file))
    contents = tables.get(CONTENTS, key(file)) if before.contents else None
    if contents is not None:
        changes.setdefault(CONTENTS, {})[key(number)] = contents
    for old, value in tables.scan(XATTRS, *range_of(file)):
        changes.setdefault(XATTRS, {})[key(number) + old[8:]] = value
    kept = Inode.decode(number, before.encode())
    volume_rows.note_kept(transaction, number, before.quota)
    kept.nlink = kept.quota = kept.clones = kept.extents = kept.blocks = 0
    return kept


def _record(
    transaction: Transaction,
    at: bytes,
    how: How,
    held: Inode,
    age: Age,
    directory_ns: int,
    *,
    days_at: int,
    least_ns: int = 0,
    is_final: bool = False,
) -> Lost | None:
    """Record a loss. Returns None if it would be kept for too short a time.

    `at` is directory and name. `age.inode` is kept, and has the data of `held`.
    """
    tables, now_ns = transaction.tables, transaction.now_ns
    inode, since_ns = age.inode, age.since_ns
    worth_ns = LEAST_REMOVED_NS if how == How.REMOVED else LEAST_NS
    needed_ns = records.needed_until(tables, inode) - now_ns if stat.S_ISDIR(held.mode) else 0
    kept_ns = max(TIMES_AS_LONG * (now_ns - since_ns), needed_ns, least_ns)
    if transaction.keep:
        kept_ns = DAYS_MAX * DAY_NS
    if kept_ns >= worth_ns:
        days = transaction.days if type(transaction.operation) is Unlink else {}
        if days_at not in days:
            days[days_at] = records.days_of(tables, days_at)
        kept_ns = min(kept_ns, days[days_at] * DAY_NS)
    if needed_ns > 0 and transaction.is_limited:  # it may have been moved to where nothing is kept
        kept_ns = max(kept_ns, needed_ns, worth_ns)
    if kept_ns < worth_ns:
        return None
    times = _lost_ns(transaction) or now_ns, since_ns, now_ns + kept_ns
    is_alone = transaction.keep == Keep.ALONE
    load = trash_usage.weigh(tables, held)
    lost = Lost(how, inode, *times, transaction.uid, directory_ns, is_alone, age.brief, *load)
    if is_final:
        lost = lost._replace(how=How.REMOVED, is_final=True)
    if transaction.is_limited:
        lost = records.charged_to_volume(transaction, at, _after_earlier(tables, at, lost))
    records.put(tables, at + b"\0" + key(transaction.take_number()), lost)
    return lost


def _after_earlier(tables: Tables, at: bytes, lost: Lost) -> Lost:
    """Date a loss after the name's others. A false predecessor would have one thinned out."""
    earlier = of_name(tables, key_number(at), at[8:])
    latest_ns = max((one.lost_ns for _, one in earlier), default=0)
    return lost._replace(lost_ns=max(lost.lost_ns, latest_ns + 1))
