"""The records of erasures: formats and look-ups.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:

    "erasure a", id                    an encoded `Erasure` that still needs work
    "erasure d", id                    one that is closed
    "erasure t", # number, # inode     nothing more: that erasure takes the inode
    "erasure k", # number, # inode     one byte, the `Reason` why it keeps the inode
    "erasure g", # inode               nothing more: some erasure has taken it; from level 22 on
    "erasure s", # snapshot            # when an erasure has last changed it
    "erasure c"                        the encoded `Cleaning`

Paths and a person's names are stored only during the stage `REMOVING`.
"""

import enum
from collections.abc import Iterator

from msgspec import field

from dfs.errors import Code, ignoring
from dfs.messages.erasure import Amount, Elsewhere, Person
from dfs.net.rpc.codec import Message
from dfs.rules.namespace.records import key, key2, key_number
from dfs.rules.namespace.tables import Readable
from master.state.packs.storage_classes import decode_row
from master.tables import SETTINGS

ACTIVE, CLOSED, TAKEN, KEPT = b"erasure a", b"erasure d", b"erasure t", b"erasure k"
CHANGED, CLEANING, GONE = b"erasure s", b"erasure c", b"erasure g"

Spot = tuple[int, bytes]  # a directory, and a name in it


class Stage(enum.IntEnum):
    REMOVING = 0
    HISTORY = 1
    FREEING = 2
    WAITING = 3
    CLEANING = 4
    CLEANED = 5  # it may still wait for the mirror
    CLOSED = 6


class Erasure(Message, tag=1460):
    """One erasure. Repeating it gives it another `token`, and keeps its `number`."""

    id: str
    number: int
    token: int
    begun_ns: int
    revision: int = 0  # rises with each change
    stage: Stage = Stage.REMOVING
    is_urgent: bool = False
    paths: tuple[bytes, ...] = ()
    spots: tuple[Spot, ...] = ()  # further names, which the gateways' records have led to
    person: Person | None = None
    amount: Amount = Amount()
    kept: int = 0
    untraceable: int = 0
    cleaning: int = 0  # the first one that covers it
    left: dict[str, str] = field(default_factory=dict)  # as in `Cleaning`, once that has ended
    source_token: int = 0  # of the other site's erasure that this one repeats
    source_digest: bytes = b""
    has_mirror: bool = False
    audit_days: int = 0  # for which the audit trail kept records when it began
    mirror_kept: int | None = None  # how much the mirror keeps; None until it has confirmed
    elsewhere: Elsewhere | None = None
    cached_until_ns: int = 0  # as in `ErasurePlan`; from level 19 on


class Cleaning(Message, tag=1461):
    """The latest cleaning. Its `number` is the time at which it began, and rises."""

    number: int = 0
    ready: int = 0  # the last one for which the state has nothing more to drop
    done: dict[str, int] = field(default_factory=dict)  # by place, its last finished cleaning
    left: dict[str, str] = field(default_factory=dict)  # by place, what that has spared
    # For a mirror's source: tokens of its erasures that were repeated here, and how much is kept.
    confirmed: tuple[tuple[int, int], ...] = ()


def find(tables: Readable, id: str) -> Erasure | None:
    at = id.encode()
    stored = tables.get(SETTINGS, ACTIVE + at) or tables.get(SETTINGS, CLOSED + at)
    return None if stored is None else decode_row(Erasure, stored)


def listed(tables: Readable, prefix: bytes = ACTIVE, after: str = "") -> Iterator[Erasure]:
    """Yield the active or the closed erasures in the order of their ids."""
    found = tables.scan(SETTINGS, prefix + after.encode() + b"\0", prefix + b"\xff")
    return (decode_row(Erasure, value) for _, value in found)


def marks_of(prefix: bytes, number: int) -> tuple[bytes, bytes]:
    """Return the range of the keys of an erasure's taken or kept inodes."""
    return prefix + key(number), prefix + key(number + 1)


def inode_in(mark: bytes) -> int:
    return key_number(mark, len(mark) - 8)


def is_taken(tables: Readable, number: int, inode: int) -> bool:
    return tables.get(SETTINGS, TAKEN + key2(number, inode)) is not None


def was_taken(tables: Readable, inode: int) -> bool:
    """This outlasts the erasure, for devices that have been away."""
    return tables.get(SETTINGS, GONE + key(inode)) is not None


def changed_ns(tables: Readable, snapshot: int) -> int:
    """Return when an erasure has last changed a snapshot; 0 for never."""
    stored = tables.get(SETTINGS, CHANGED + key(snapshot))
    return 0 if stored is None else int.from_bytes(stored[1:9]) % 2**63


def cleaning(tables: Readable) -> Cleaning:
    """A damaged record counts as missing, so all places are cleaned again."""
    if (stored := tables.get(SETTINGS, CLEANING)) is not None:
        with ignoring(Code.DISK, Code.BAD_MESSAGE):
            return decode_row(Cleaning, stored)
    return Cleaning()
