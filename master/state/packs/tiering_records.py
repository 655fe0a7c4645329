"""The records and commands of two-way tiers, from level 16 on. Wire ids 594 to 599, 603.

Records are in `settings`. Each value is the byte of its format, 1, and an encoded message:

    "tier h", # inode    a `Heat`: the uses of a file whose class or home class has a `then`
    "tier d", # inode    a `Demand`: the uses of a file since idleness has moved it
    "tier l", # class    a `Ledger`

They are statistics, so a damaged one counts as missing. A file's records go with its inode.
"""

from dfs.errors import Failure
from dfs.net.rpc.codec import Message, decode_as
from dfs.rules.namespace.records import decode_blob, key
from dfs.rules.namespace.tables import Readable, Tables
from master.tables import SETTINGS

HEATS, DEMANDS, LEDGERS = b"tier h", b"tier d", b"tier l"


class Heat(Message, tag=594):
    """The last counted use, in seconds since 1970, and the decayed count of uses at that time."""

    used_s: float = 0.0
    count: float = 0.0


class Demand(Message, tag=595):
    """`paid_bytes` is what the budget has given for the file's return so far."""

    heat: Heat = Heat()
    paid_bytes: int = 0


class DayCounts(Message, tag=596):
    day: int  # since 1970
    uses: int = 0
    cold_uses: int = 0
    spent_bytes: int = 0


class UseTable(Message, tag=597):
    """See `master.packs.tiering.learning`. `counted_s` is the time of the last census."""

    counted_s: float
    uses: tuple[float, ...]
    file_grains: tuple[float, ...]
    byte_shares: tuple[float, ...] = ()


class Ledger(Message, tag=598):
    days: tuple[DayCounts, ...] = ()
    table: UseTable | None = None


class PutUses(Message, tag=599):
    """Store records, each with the number of its inode or class; None removes. Answers Done."""

    heats: tuple[tuple[int, Heat], ...] = ()
    demands: tuple[tuple[int, Demand | None], ...] = ()
    ledgers: tuple[tuple[int, Ledger], ...] = ()


class ReturnFile(Message, tag=603):
    """Give a file its home class again, if it has a `Demand` and may return.

    It concerns a bounded number of chunks from `first_index` on. Answers `metadata.ClassSet`.
    """

    inode: int
    first_index: int = 0


KINDS: tuple[tuple[bytes, type[Message]], ...] = (
    (HEATS, Heat),
    (DEMANDS, Demand),
    (LEDGERS, Ledger),
)


def find_heat(tables: Readable, inode: int) -> Heat | None:
    return _find(tables, Heat, HEATS + key(inode))


def demand_of(tables: Readable, inode: int) -> Demand:
    return _find(tables, Demand, DEMANDS + key(inode)) or Demand()


def ledger_of(tables: Readable, storage_class: int) -> Ledger:
    return _find(tables, Ledger, LEDGERS + key(storage_class)) or Ledger()


def _find[M: Message](tables: Readable, cls: type[M], at: bytes) -> M | None:
    stored = tables.get(SETTINGS, at)
    try:
        return decode_as(cls, decode_blob(stored)) if stored else None
    except Failure:
        return None


def forget(tables: Tables, inode_key: bytes, kinds: tuple[bytes, ...] = (HEATS, DEMANDS)) -> None:
    """Remove a file's records. Most files have none, and then nothing is written."""
    for prefix in kinds:
        if tables.get(SETTINGS, prefix + inode_key) is not None:
            tables.delete(SETTINGS, prefix + inode_key)
