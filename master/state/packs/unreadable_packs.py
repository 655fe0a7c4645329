"""Records the packs that a check could not read, so that every later leader knows them too.

From level 9 on. A record is valid only while its pack has the body that was checked. The leader
removes the others (`master.packs.read_checks`).

Records are in `settings`: the key is "pack l" and the pack's number (64 bits), the value the byte
of the format, 1, then a `NoteReadCheck`, encoded as a message.
"""

from collections.abc import Iterator

from dfs.messages.common import Done
from dfs.messages.packs import Body
from dfs.net.rpc.codec import encode
from dfs.rules.namespace.records import NUMBER_END, encode_blob, key, key_number
from dfs.rules.namespace.tables import Readable
from master.state.packs.pack_commands import NoteReadCheck
from master.state.packs.storage_classes import decode_row
from master.state.transaction import Transaction
from master.tables import SETTINGS

UNREADABLE = b"pack l"


def find(tables: Readable, body: Body) -> NoteReadCheck | None:
    """Return the last check of this body, if it has failed."""
    stored = tables.get(SETTINGS, UNREADABLE + key(body.pack))
    check = None if stored is None else decode_row(NoteReadCheck, stored)
    return check if check is not None and check.body == body.number else None


def has_record(tables: Readable, pack: int) -> bool:
    return tables.get(SETTINGS, UNREADABLE + key(pack)) is not None


def after(tables: Readable, pack: int) -> Iterator[int]:
    """Yield the packs above that number that have a record, valid or not."""
    found = tables.scan(SETTINGS, UNREADABLE + key(pack + 1), UNREADABLE + b"\xff")
    return (key_number(at, len(UNREADABLE)) for at, _ in found)


def note_read_check(transaction: Transaction, command: NoteReadCheck) -> Done:
    """See `NoteReadCheck`."""
    if 0 < command.pack < NUMBER_END:
        at = UNREADABLE + key(command.pack)
        if command.problem:
            transaction.tables.put(SETTINGS, at, encode_blob(encode(command)))
        else:
            transaction.tables.delete(SETTINGS, at)
    return Done()
