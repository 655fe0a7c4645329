"""Applies the operations on junctions, with the checks that need more than rows.

A directory has at most one junction. A removed junction does not go to the trash: by the time of a
restore its volume may be gone, or have another one.
"""

import errno

from dfs.errors import Code, Failure
from dfs.messages.common import Attributes, Done
from dfs.messages.operations import MakeJunction, RemoveJunction
from dfs.rules.namespace import junctions
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.shard_inodes import shard_of
from master.state.files import effects
from master.state.transaction import Transaction
from master.state.volumes import shards


def make_junction(transaction: Transaction, rows: Rows, operation: MakeJunction) -> Attributes:
    """Raises CONFIG for a shard that is unknown here, and EBUSY if the root has a junction."""
    made = junctions.make_junction(rows, operation)
    shard = shard_of(operation.root)
    if shards.others(transaction.tables).find(shard) is None:
        raise Failure(Code.CONFIG, f"there is no shard {shard}: see `dfs shard list`")
    if shards.junction_of(transaction.tables, operation.root):
        text = f"volume {operation.root} is attached already: see `dfs volume list`"
        raise Failure(Code.CONFIG, text, errno=errno.EBUSY)
    effects.carry_out(transaction, rows)
    return made


def remove_junction(transaction: Transaction, rows: Rows, operation: RemoveJunction) -> Done:
    done = junctions.remove_junction(rows, operation)
    effects.carry_out(transaction, rows, has_trash=False)
    return done
