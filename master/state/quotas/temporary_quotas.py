"""Notes which quotas exist only while their tree is renamed. From level 13 on.

Such a quota has no limits and is never `IN_FORCE`, so it cannot become a volume. To all else it is
a quota that is being set or removed. The record is in `settings`, and begins with the byte of its
format, 1. `#` is a number of 64 bits:

    "quota t", # directory    # session, # when it began (ns), one byte: the last `TemporaryStep`
"""

import errno
import struct
from collections.abc import Iterator
from typing import NamedTuple

from dfs.messages.operations import SetQuota, TemporaryStep
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import FORMAT, NUMBER_END, fields_of, key, key_number
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import Readable, Tables
from master.state.quotas import quota_use
from master.state.transaction import Transaction
from master.tables import SETTINGS

PREFIX = b"quota t"
_VALUE = struct.Struct(">BQQB")


class Temporary(NamedTuple):
    session: int
    began_ns: int
    step: int


def find(tables: Readable, directory: int) -> Temporary | None:
    stored = tables.get(SETTINGS, PREFIX + key(directory)) if 0 < directory < NUMBER_END else None
    return None if stored is None else Temporary(*fields_of(_VALUE, stored, SETTINGS))


def listed(tables: Readable) -> Iterator[tuple[int, Temporary]]:
    for at, stored in tables.scan(SETTINGS, PREFIX, PREFIX + b"\xff"):
        yield key_number(at, len(PREFIX)), Temporary(*fields_of(_VALUE, stored, SETTINGS))


def is_counted(tables: Readable, directory: int, session: int) -> bool:
    """Whether the session has checked the whole tree, and counted it against a temporary quota."""
    known = find(tables, directory)
    return known is not None and known.step == TemporaryStep.COUNTED and known.session == session


def end(tables: Tables, directory: int) -> None:
    """Both the client and the leader may send this step, so a later rename may have begun."""
    known = find(tables, directory)
    if known and (known.step == TemporaryStep.REMOVE or not _has_name(tables, directory)):
        forget(tables, directory)


def _has_name(tables: Readable, directory: int) -> bool:
    inode = find_inode(tables, directory)
    return inode is not None and inode.nlink > 0


def forget(tables: Tables, directory: int) -> None:
    if find(tables, directory) is not None:
        tables.delete(SETTINGS, PREFIX + key(directory))


def follow(transaction: Transaction, operation: SetQuota) -> None:
    """Note a step. Raises EXDEV if it is out of turn. An operator's change takes the quota over."""
    tables, directory, step = transaction.tables, operation.inode, operation.temporary
    if not step:
        forget(tables, directory)
        return
    known = find(tables, directory)
    if known is None:
        is_in_turn = step == TemporaryStep.BEGIN and quota_use.find(tables, directory) is None
        known = Temporary(transaction.sender, transaction.now_ns, step)
    elif step == TemporaryStep.COUNTED:
        is_in_turn = known.step == TemporaryStep.BEGIN and known.session == transaction.sender
    else:
        is_in_turn = step == TemporaryStep.REMOVE
    if not is_in_turn:
        raise refusal(errno.EXDEV, f"directory {directory}", "a quota is being set just now")
    tables.put(SETTINGS, PREFIX + key(directory), _VALUE.pack(FORMAT, *known._replace(step=step)))
