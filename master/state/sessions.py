"""Sessions and exactly-once execution (C3): each numbered operation is applied once.

The answer is stored until the client confirms that it has it (`answered_below`). Numbers must lie
in a window: a number that is `WINDOW` or more ahead of `answered_below` is refused as OVERLOADED,
so the stored answers of a session are bounded. Refusals that a client may retry under the same
number (`RETRYABLE`) are not stored, since that operation was not applied. Old answers are deleted a
few at a time.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from dfs.errors import RETRYABLE, Code, Failure
from dfs.messages.common import Attributes, Done, Refused
from dfs.messages.metadata import Answer, ChunkMap, Numbered, Submitted
from dfs.net.rpc.codec import decode, encode
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace.records import (
    NUMBER_END,
    decode_blob,
    encode_blob,
    key2,
    key_number,
    range_of,
)
from dfs.rules.namespace.refusals import as_answer
from master import tables as names
from master.state.commands import ApplyOperations, BeginSession, EndSession, NoteSilence
from master.state.old_levels import AT_REST, SPEED, TENANTS
from master.state.quotas import quota_use
from master.state.records import Orphan, OrphanKind, SessionRecord
from master.state.transaction import Transaction
from master.state.volumes import credentials, reservations

WINDOW = 65536
PURGES_PER_COMMAND = 64  # and two more per operation, so that deletion keeps up
PURGES_AT_END = 1024
CLIENT_MAX_CHARACTERS = 512

Perform = Callable[[Numbered], Answer]
OLD_LOCATION_ITEMS = 11  # of a `ChunkLocation` below level 4: its wire id and ten fields
LOCATION_ITEMS_AT_REST = 13  # the same from level 4 to level 9
LOCATION_ITEMS_SPEED = 15  # at level 10
LOCATION_ITEMS_TENANTS = 16  # from level 11 to level 21


def begin_session(transaction: Transaction, command: BeginSession) -> Done:
    """Raises UNAVAILABLE when the number is in use, BAD_MESSAGE for an impossible number."""
    number = command.session
    if not 0 < number < NUMBER_END:
        raise Failure(Code.BAD_MESSAGE, f"{number} cannot be a session")
    start, end = range_of(number)
    left_over = next(transaction.tables.scan(names.ANSWERS, start, end), None)
    if left_over is not None or transaction.find_session(number) is not None:
        raise Failure(Code.UNAVAILABLE, f"session {number:#x} is in use")
    if command.credential is not None:
        credentials.begin_session(transaction.tables, number, command.credential)
    client = command.client[:CLIENT_MAX_CHARACTERS]
    transaction.put_session(SessionRecord(number, 1, 1, 1, transaction.now_ns, client))
    transaction.counters.sessions += 1
    return Done()


def end_session(transaction: Transaction, command: EndSession) -> Done:
    """End the session. If it has many stored answers, `ReapOrphans` deletes the rest."""
    session = transaction.find_session(command.session)
    if session is None:
        return Done()
    _purge(transaction, session, session.top, PURGES_AT_END)
    if session.purged_below < session.top:
        rest = Orphan(OrphanKind.ANSWERS, session.number, session.purged_below, session.top)
        transaction.add_orphan(transaction.take_number(), rest)
    reservations.end_session(transaction.tables, session.number)
    quota_use.end_session(transaction, session.number)
    credentials.end_session(transaction.tables, session.number)
    transaction.forget_session(session.number)
    transaction.counters.sessions -= 1
    return Done()


def note_silence(transaction: Transaction, command: NoteSilence) -> Done:
    """Record whether the session is silent. An unknown session is no error."""
    session = transaction.find_session(command.session)
    if session is not None:
        session.silent = command.silent
        transaction.put_session(session)
    return Done()


def reap_answers(transaction: Transaction, orphan: Orphan, limit: int) -> tuple[int, bool]:
    """Delete up to `limit` answers of an ended session.

    Returns (number deleted, whether all are gone).

    The orphan's second number advances to the first sequence left.
    """
    orphan.second = _first_stored(transaction, orphan.first, orphan.second, orphan.third)
    end = min(orphan.second + limit, orphan.third)
    cost = end - orphan.second
    _delete_answers(transaction, orphan.first, orphan.second, end)
    orphan.second = end
    return cost, end == orphan.third


def apply_operations(
    transaction: Transaction, command: ApplyOperations, perform: Perform
) -> Submitted:
    """Apply the operations that were not applied yet, and answer all. Raises NO_SESSION."""
    session = transaction.find_session(command.session)
    if session is None:
        raise Failure(Code.NO_SESSION, f"session {command.session:#x} is not known or has expired")
    session.answered_below = min(
        max(session.answered_below, command.answered_below), NUMBER_END - 1
    )
    transaction.put_session(session)
    answers = tuple(
        _answer_once(transaction, session, numbered, perform) for numbered in command.operations
    )
    limit = PURGES_PER_COMMAND + 2 * len(answers)
    _purge(transaction, session, session.answered_below, limit)
    return Submitted(answers)


def _answer_once(
    transaction: Transaction,
    session: SessionRecord,
    numbered: Numbered,
    perform: Perform,
) -> Answer:
    sequence = numbered.sequence
    if not session.answered_below <= sequence < session.answered_below + WINDOW:
        return _outside(session, sequence)
    answer_key = key2(session.number, sequence)
    if sequence < session.top:
        stored = transaction.tables.get(names.ANSWERS, answer_key)
        if stored is not None:
            first: Answer = decode(decode_blob(stored))
            return first
    answer = perform(numbered)
    if type(answer) is Refused and answer.code in RETRYABLE:
        return answer
    transaction.tables.put(names.ANSWERS, answer_key, encode_blob(_encoded(transaction, answer)))
    session.top = max(session.top, sequence + 1)
    return answer


def _outside(session: SessionRecord, sequence: int) -> Refused:
    if sequence < session.answered_below:
        text = f"operation {sequence} of session {session.number:#x} was answered long ago"
        return as_answer(Failure(Code.NO_SESSION, text))
    text = f"operation {sequence} of session {session.number:#x} is too far ahead"
    return as_answer(Failure(Code.OVERLOADED, text))


def _purge(transaction: Transaction, session: SessionRecord, below: int, limit: int) -> None:
    """Delete up to `limit` stored answers with sequences below `below`."""
    below = min(below, session.top)
    session.purged_below = _first_stored(transaction, session.number, session.purged_below, below)
    end = min(below, session.purged_below + limit)
    if end > session.purged_below:
        _delete_answers(transaction, session.number, session.purged_below, end)
        session.purged_below = end


def _first_stored(transaction: Transaction, session: int, first: int, end: int) -> int:
    """Skip sequence numbers without answers. A client can leave out more than could be counted."""
    if end - first <= WINDOW or transaction.level < TENANTS:
        return first
    for at, _ in transaction.tables.scan(names.ANSWERS, key2(session, first), key2(session, end)):
        return key_number(at, 8)
    return end


def _encoded(transaction: Transaction, answer: Answer) -> bytes:
    """Return the answer as all masters of this level store it."""
    if type(answer) is ChunkMap and AT_REST <= transaction.level < ENCRYPTED_REPLICAS:
        count = LOCATION_ITEMS_AT_REST if transaction.level < SPEED else LOCATION_ITEMS_SPEED
        count = count if transaction.level < TENANTS else LOCATION_ITEMS_TENANTS
        *head, locations = msgspec.msgpack.decode(encode(answer))
        return msgspec.msgpack.encode([*head, [_shortened(items, count) for items in locations]])
    if type(answer) not in (ChunkMap, Attributes) or transaction.level >= AT_REST:
        return encode(answer)
    *head, last = msgspec.msgpack.decode(encode(answer))
    if type(answer) is Attributes:
        return msgspec.msgpack.encode(head)  # without its storage class
    return msgspec.msgpack.encode([*head, [fields[:OLD_LOCATION_ITEMS] for fields in last]])


def _shortened(items: list[Any], count: int) -> list[Any]:
    """Return a decoded `ChunkLocation` and its bases with only the first `count` items."""
    *head, bases, recipe = items[:LOCATION_ITEMS_AT_REST]
    bases = [[wire_id, blocks, _shortened(base, count)] for wire_id, blocks, base in bases]
    return [*head, bases, recipe, *items[LOCATION_ITEMS_AT_REST:count]]


def _delete_answers(transaction: Transaction, session: int, first: int, end: int) -> None:
    for sequence in range(first, end):
        transaction.tables.delete(names.ANSWERS, key2(session, sequence))
