"""The storage classes of the cluster, from level 4 on.

Class 0 is that of every inode that nobody has given another. In a new cluster it is `standard`,
which packs. In an upgraded one it is `hot`, which never does. So no row changes in an upgrade.

Records are in `settings`: the key is "pack c" and the number (#), the value the byte of the format,
1, then a `StorageClass`, encoded as a message. Its last field, `returns`, is left out if None.
"""

import msgspec
from msgspec.structs import astuple, replace

from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, STANDARD_AFTER_S, StorageClass
from dfs.messages.common import Done
from dfs.net.rpc.codec import Message, decode_as, encode
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace.records import decode_blob, encode_blob, key
from dfs.rules.namespace.storage_classes import KEY_SHIFT, NUMBER_END, key_of
from dfs.rules.namespace.tables import Readable, Tables
from master.state.level import level_at_least
from master.state.packs.pack_commands import PutClass
from master.state.transaction import Transaction
from master.tables import SETTINGS

TOO_EARLY = "storage classes begin when all nodes and clients run dfs 0.5.0: see `dfs status`"
CLASSES = b"pack c"


def decode_row[M: Message](cls: type[M], value: bytes) -> M:
    """Decode a record that holds a message. Raises Failure(DISK)."""
    try:
        return decode_as(cls, decode_blob(value))
    except (Failure, IndexError) as error:
        raise Failure(
            Code.DISK, f"table settings: no record of a {cls.__name__}: {error}"
        ) from None


def find(tables: Readable, number: int) -> StorageClass | None:
    stored = tables.get(SETTINGS, CLASSES + key(number)) if 0 <= number < NUMBER_END else None
    return None if stored is None else decode_row(StorageClass, stored)


def must_exist(tables: Readable, number: int) -> None:
    """Raise Failure CONFIG unless there is such a class. Below level 4 there are none."""
    if find(tables, number) is None:
        unknown = f"there is no storage class with the number {number}: see `dfs class list`"
        raise Failure(Code.CONFIG, unknown if find(tables, 0) else TOO_EARLY)


def by_number(tables: Readable) -> dict[int, StorageClass]:
    """Return all classes."""
    found = tables.scan(SETTINGS, CLASSES, CLASSES + b"\xff")
    return {one.number: one for one in (decode_row(StorageClass, value) for _, value in found)}


def key_digests(tables: Readable) -> tuple[bytes, ...]:
    """Return the digests of all keys, by `key_of`."""
    known = {key_of(number): one.key_digest for number, one in by_number(tables).items()}
    return tuple(known.get(number, b"") for number in range(max(known, default=0) + 1))


def key_class(tables: Readable, number: int) -> int:
    """Return the class if its key encrypts replicas, and else 0. Raises as `must_exist`."""
    if not key_of(number) or not level_at_least(tables, ENCRYPTED_REPLICAS):
        return 0
    must_exist(tables, number)
    return number


def begin(tables: Tables, *, is_new: bool) -> None:
    """Create the two classes that every cluster has."""
    _put(tables, StorageClass(int(not is_new), "standard", STANDARD_AFTER_S))
    _put(tables, StorageClass(int(is_new), "hot", NEVER))


def put_class(transaction: Transaction, command: PutClass) -> Done:
    """See `PutClass`."""
    if not 0 <= command.storage_class.number < NUMBER_END:
        raise Failure(Code.BAD_MESSAGE, f"{command.storage_class.number} is no number of a class")
    _put(transaction.tables, command.storage_class)
    return Done()


def next_number(known: dict[int, StorageClass], key_digest: bytes) -> int:
    """Return the number of a new class with that key."""
    keys = {one.key_digest: key_of(number) for number, one in known.items()}
    return keys.get(key_digest, max(keys.values()) + 1) << KEY_SHIFT | len(known)


def adopt(tables: Tables, one: StorageClass) -> int:
    """Return the number of the class that a pack's trailer describes. Creates it if necessary.

    Its old number may be taken. So may its name, by a class with another key.
    """
    known = by_number(tables)
    by_name = {other.name.lower(): other for other in known.values()}
    if by_name.get(one.name.lower(), one).key_digest != one.key_digest:
        one = replace(one, name=f"{one.name[:50]}-{one.key_digest.hex()[:8] or 'plain'}")
    if one.name.lower() in by_name:
        return by_name[one.name.lower()].number
    number = next_number(known, one.key_digest)
    one = replace(one, number=number, then=NEVER, idle_s=0, returns=None)
    _put(tables, one)
    return one.number


def _put(tables: Tables, one: StorageClass) -> None:
    encoded = encode(one)
    if one.returns is None:  # masters of an older release must store the same bytes (C7)
        encoded = msgspec.msgpack.encode((one.__struct_config__.tag, *astuple(one)[:-1]))
    tables.put(SETTINGS, CLASSES + key(one.number), encode_blob(encoded))
