"""Which shard this state is, and what shard 0 knows of the others. From level 12 on.

Records in `settings` begin with the byte of their format, 1. `#` is a number of 64 bits:

    "shard number"       # the shard. Its masters store it when they found their group. Shard 0
                         has no such record, so its state is that of a cluster without shards
    "shard table"        in shard 0: an encoded `Shards`
    "shard j", # root    in shard 0: # the junction that leads to this directory of another shard

The junctions' records follow from the rows (`master.state.files.effects`), so a mirror has them,
too.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from typing import TYPE_CHECKING

from dfs.errors import Code, Failure
from dfs.layout import LAST_SHARD
from dfs.messages.common import Done
from dfs.messages.shards import Junction, PutShard, Shards
from dfs.net.rpc.codec import decode_as, encode
from dfs.rules.namespace import flags, shard_inodes
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_blob, encode_blob, key, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state.old_levels import SHARDS
from master.state.records import decode_number, encode_number
from master.tables import SETTINGS

if TYPE_CHECKING:
    from master.state.transaction import Transaction

NUMBER = b"shard number"
TABLE = b"shard table"
JUNCTIONS = b"shard j"


def own(tables: Readable) -> int:
    """Return the shard whose state this is."""
    stored = tables.get(SETTINGS, NUMBER)
    return 0 if stored is None else decode_number(stored)


def begin(tables: Tables, shard: int) -> None:
    """Make an empty state that of this shard."""
    if shard:
        tables.put(SETTINGS, NUMBER, encode_number(shard))


def others(tables: Readable) -> Shards:
    stored = tables.get(SETTINGS, TABLE)
    return Shards() if stored is None else decode_as(Shards, decode_blob(stored))


def is_one_of_several(tables: Readable) -> bool:
    return bool(own(tables) or others(tables).shards)


def must_have_level(level: int) -> None:
    if level < SHARDS:
        text = "shards begin when all servers run dfs 0.13.0 or newer"
        raise Failure(Code.CONFIG, f"{text}: see `dfs status`")


def put_shard(transaction: Transaction, command: PutShard) -> Done:
    """See `PutShard`."""
    tables, shard = transaction.tables, command.shard
    if own(tables) or not 0 < shard.number <= LAST_SHARD:
        raise Failure(Code.CONFIG, f"only shard 0 takes other shards, from 1 to {LAST_SHARD}")
    if transaction.counters.next_inode not in shard_inodes.for_new_inodes(0):
        text = "after so many recoveries, this cluster's inode numbers leave none for other shards"
        raise Failure(Code.CONFIG, text)
    before = others(tables)
    old = before.find(shard.number)
    if old is not None and not (shard.masters and shard.born_ns == old.born_ns):
        _must_have_no_junction(tables, shard.number, is_replaced=bool(shard.masters))
    kept = [one for one in before.shards if one.number != shard.number]
    changed = sorted([*kept, shard] if shard.masters else kept, key=lambda one: one.number)
    version = max(transaction.now_ns, before.version + 1)  # a dump may bring back an older one
    tables.put(SETTINGS, TABLE, encode_blob(encode(Shards(version, tuple(changed)))))
    return Done()


def _must_have_no_junction(tables: Readable, shard: int, *, is_replaced: bool) -> None:
    first = next(junctions(tables, shard_inodes.numbers(shard).start - 1), None)
    if first is None or shard_inodes.shard_of(first.root) != shard:
        return
    text = f"shard {shard} has volumes: remove them first (`dfs volume list`)"
    if is_replaced:
        text = f"these masters lack the state of shard {shard}, and its volumes with it: load its"
        text += " dump there, or give the volumes up with `dfs volume detach`"
    raise Failure(Code.CONFIG, text, errno=errno.EBUSY)


# -- junctions


def junctions(tables: Readable, after: int = 0) -> Iterator[Junction]:
    """Yield the junctions whose roots have a higher number."""
    start = JUNCTIONS + key(min(max(after, 0), NUMBER_END) + 1)
    for at, stored in tables.scan(SETTINGS, start, JUNCTIONS + b"\xff"):
        yield Junction(key_number(at, len(JUNCTIONS)), decode_number(stored))


def junction_of(tables: Readable, root: int) -> int:
    """Return the junction that leads to that directory; 0 for none."""
    stored = tables.get(SETTINGS, JUNCTIONS + key(root))
    return 0 if stored is None else decode_number(stored)


def follow(tables: Tables, inode_key: bytes, row: bytes, *, is_named: bool) -> None:
    """A directory has got its name, or has lost it. Note that if it is a junction."""
    if not Inode.flags_of(row) & flags.JUNCTION:
        return
    junction = Inode.decode(key_number(inode_key), row)
    if is_named:
        tables.put(SETTINGS, JUNCTIONS + key(junction.rdev), encode_number(junction.number))
    elif junction_of(tables, junction.rdev) == junction.number:  # a mirror may have its successor
        tables.delete(SETTINGS, JUNCTIONS + key(junction.rdev))
