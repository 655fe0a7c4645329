"""Reserves inode numbers and chunk handles for clients, and checks those that operations use."""

import errno

from dfs.errors import Code, Failure
from dfs.messages.metadata import Numbered
from dfs.rules.namespace import shard_inodes
from dfs.rules.namespace.records import TIME_MAX_NS, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import INODES
from master.state.commands import NumbersTaken, TakeNumbers
from master.state.mirror.records import must_be_writable
from master.state.transaction import Transaction
from master.state.volumes import shards

NUMBERS_MAX = 1 << 20  # per command


def take_numbers(transaction: Transaction, command: TakeNumbers) -> NumbersTaken:
    """Raises BAD_MESSAGE for too many numbers, EROFS at a mirror, and ENOSPC."""
    if not 0 < command.count <= NUMBERS_MAX:
        raise Failure(Code.BAD_MESSAGE, f"{command.count} inode numbers cannot be taken at once")
    counters = transaction.counters
    if command.handles:
        first = counters.next_handle
        counters.next_handle = first + command.count
    else:
        must_be_writable(transaction.tables)  # the source gives out a mirror's numbers
        must_be_left(transaction, command.count)
        first = counters.next_inode
        counters.next_inode = first + command.count
    return NumbersTaken(first)


def must_be_left(transaction: Transaction, count: int, part: float = 1.0) -> None:
    """Raise ENOSPC unless so many more inode numbers lie in that first part of the shard's (S1)."""
    if not shards.is_one_of_several(transaction.tables):
        return
    shard = shards.own(transaction.tables)
    numbers = shard_inodes.for_new_inodes(shard)
    if transaction.counters.next_inode + count > numbers.start + int(part * len(numbers)):
        raise refusal(errno.ENOSPC, f"shard {shard}", "its inode numbers are used up")


def rows_for(transaction: Transaction, numbered: Numbered) -> Rows:
    """Return the namespace for an operation, with its own time and the number for a new inode.

    Raises BAD_MESSAGE for a number that was not reserved, or that an inode has already.
    """
    number, at_ns = numbered.number, numbered.at_ns
    if not (number or at_ns):
        return transaction.rows()
    if number:
        taken = 0 < number < transaction.counters.next_inode
        if not taken or transaction.tables.get(INODES, key(number)) is not None:
            raise Failure(Code.BAD_MESSAGE, f"{number} is not free for a new inode")
    if not 0 <= at_ns <= TIME_MAX_NS:
        raise Failure(Code.BAD_MESSAGE, f"{at_ns} cannot be a time")
    spare = number or transaction.counters.next_inode
    return Rows(transaction.tables, at_ns or transaction.now_ns, spare)
