"""The remains of mounts' sessions that have ended for silence: rules J1 to J4. From level 22 on.

They let the mount go on when it returns (`docs/internals/replay.md`). `master.clients.remains` has
the leader's decisions. Records in `settings`, each the byte of its format, 1, and an encoded
message; `#` is a number of 64 bits:

    "remains w", # session    `ExpectRemains`: the session lives, and is a mount's
    "remains r", # session    `Remains`: what the leader has to look after
    "remains i", # session    `Inheritance`: what only the mount needs
"""

from collections import Counter
from collections.abc import Iterator
from itertools import islice

from msgspec import field
from msgspec.structs import replace

from dfs.messages.common import Done, Refused
from dfs.messages.locks import Lock
from dfs.messages.remains import DropRemains
from dfs.net.rpc.codec import Message, decode, decode_as, encode
from dfs.rules.namespace.locks import EVERY_LOCK, Locks, exclude
from dfs.rules.namespace.quotas import Use
from dfs.rules.namespace.records import decode_blob, encode_blob, key, key2, key_number, range_of
from dfs.rules.namespace.tables import Readable, Tables
from master.state import sessions
from master.state.commands import EndSession
from master.state.mirror import records as mirror
from master.state.quotas import quota_use
from master.state.records import SessionRecord
from master.state.transaction import Transaction
from master.state.volumes import credentials, reservations
from master.tables import ANSWERS, ROOMS, SETTINGS

PREFIX = b"remains "
EXPECTED, REMAINS, INHERITANCE = PREFIX + b"w", PREFIX + b"r", PREFIX + b"i"
REMAINS_MAX = 1024
INODES_MAX = 8192  # open files of one session, and locked ones
NOTED_FILES_MAX = 1024  # for a session whose locks are unknown
NOTED_LOCKS_MAX = 16  # of one file; more count as all of its locks
ANSWERS_MAX = 40_000  # more than a client leaves unconfirmed
# By how much all inherited reservations together may exceed a quota, unless it is smaller itself.
FILES_MAX, BYTES_MAX = 1 << 14, 1 << 30


class ExpectRemains(Message, tag=1954):
    """A command of the log: the session belongs to a mount that keeps a journal."""

    session: int


class LeaveRemains(Message, tag=1955):
    """A command of the log: `EndSession` for a silent session. `locked` is None if not known."""

    session: int
    opens: tuple[int, ...]
    locked: tuple[int, ...] | None


class NoteLocks(Message, tag=1956):
    """A command of the log: another session is about to get these locks of the file."""

    inode: int
    locks: Locks


class PassRemains(Message, tag=1957):
    """A command of the log: the session gets the reservations of its predecessor."""

    session: int
    predecessor: int


class Remains(Message, tag=1958):
    """`credential` is its number, 0 for the cluster key. `era` is as in `era_of`.

    `taken` has the locks that others have got since. None: too many, so all locks are lost.
    """

    session: int
    credential: int
    ended_ns: int
    era: int
    opens: tuple[int, ...]
    locked: tuple[int, ...] | None
    taken: dict[int, Locks] | None = field(default_factory=dict)

    def has_lost(self, inode: int, lock: Lock) -> bool:
        """Whether somebody else may have had a lock that conflicts with this one."""
        if self.taken is None or (self.locked is not None and inode not in self.locked):
            return True
        return any(exclude(lock, other) for other in self.taken.get(inode, ()))

    def lacks_note(self, inode: int, lock: Lock) -> bool:
        """Whether the lock has to be noted here before somebody gets it."""
        if self.taken is None or (self.locked is not None and inode not in self.locked):
            return False
        return not any(_covers(noted, lock) for noted in self.taken.get(inode, ()))


class Inheritance(Message, tag=1959):
    """`answers` by sequence number, all below `top`. `rooms`: quota, files and bytes."""

    top: int
    answers: dict[int, bytes]
    inode_ranges: reservations.Ranges
    rooms: tuple[tuple[int, int, int], ...]


def _covers(wide: Lock, lock: Lock) -> bool:
    is_inside = wide.start <= lock.start and lock.end <= wide.end
    return is_inside and wide.kind == lock.kind and wide.exclusive >= lock.exclusive


# -- reading


def is_expected(tables: Readable, session: int) -> bool:
    """Whether the session leaves remains if it ends for silence."""
    return tables.get(SETTINGS, EXPECTED + key(session)) is not None


def find(tables: Readable, session: int) -> Remains | None:
    stored = tables.get(SETTINGS, REMAINS + key(session))
    return None if stored is None else decode_as(Remains, decode_blob(stored))


def listed(tables: Readable) -> Iterator[Remains]:
    for _, stored in tables.scan(SETTINGS, REMAINS, REMAINS + b"\xff"):
        yield decode_as(Remains, decode_blob(stored))


def inheritance(tables: Readable, session: int) -> Inheritance | None:
    stored = tables.get(SETTINGS, INHERITANCE + key(session))
    return None if stored is None else decode_as(Inheritance, decode_blob(stored))


def era_of(tables: Tables) -> int:
    """Changes when the cluster becomes a mirror or is promoted: its locks and files are others'."""
    return 2 * mirror.site_of(tables).epoch + mirror.is_mirror(tables)


def rooms_of(tables: Readable, session: int) -> tuple[tuple[int, int, int], ...]:
    """Return the session's reservations: quota, files and bytes."""
    found = tables.scan(ROOMS, *range_of(session))
    return tuple((key_number(at, 8), *quota_use.decode_reservation(room)) for at, room in found)


# -- commands


def expect_remains(transaction: Transaction, command: ExpectRemains) -> Done:
    if transaction.find_session(command.session) is not None:
        _put(transaction.tables, EXPECTED, command.session, command)
    return Done()


def end_session(transaction: Transaction, command: EndSession) -> Done:
    """End a session without remains."""
    if is_expected(transaction.tables, command.session):
        transaction.tables.delete(SETTINGS, EXPECTED + key(command.session))
    return sessions.end_session(transaction, command)


def leave_remains(transaction: Transaction, command: LeaveRemains) -> Done:
    tables, number = transaction.tables, command.session
    session = transaction.find_session(number)
    if session is not None and len(answers := _answers(tables, session)) <= ANSWERS_MAX:
        _make_space(tables)
        credential = credentials.of_session(tables, number)
        remains = Remains(
            session=number,
            credential=0 if credential is None else credential.number,
            ended_ns=transaction.now_ns,
            era=era_of(tables),
            opens=command.opens,
            locked=command.locked,
        )
        ranges, rooms = reservations.inode_ranges(tables, number), rooms_of(tables, number)
        _put(tables, REMAINS, number, remains)
        _put(tables, INHERITANCE, number, Inheritance(session.top, answers, ranges, rooms))
    return end_session(transaction, EndSession(number))


def _answers(tables: Readable, session: SessionRecord) -> dict[int, bytes]:
    """Refusals lose their text. It may quote a name, and no erasure looks here."""
    first, end = key2(session.number, session.answered_below), range_of(session.number)[1]
    found = {}
    for at, stored in islice(tables.scan(ANSWERS, first, end), ANSWERS_MAX + 1):
        answer = decode(decode_blob(stored))
        if type(answer) is Refused:
            answer = replace(answer, message="refused while this mount was cut off")
        found[key_number(at, 8)] = encode(answer)
    return found


def _make_space(tables: Tables) -> None:
    """The credential that has most loses its oldest, so none can push out the others'."""
    if sum(1 for _ in tables.scan(SETTINGS, REMAINS, REMAINS + b"\xff")) < REMAINS_MAX:
        return
    every = list(listed(tables))
    counts = Counter(one.credential for one in every)
    _drop(tables, min(every, key=lambda one: (-counts[one.credential], one.ended_ns)).session)


def note_locks(transaction: Transaction, command: NoteLocks) -> Done:
    inode = command.inode
    for remains in list(listed(transaction.tables)):
        new = [lock for lock in command.locks if remains.lacks_note(inode, lock)]
        if new and remains.taken is not None:
            noted = (*remains.taken.get(inode, ()), *new)
            taken = remains.taken | {inode: noted if len(noted) <= NOTED_LOCKS_MAX else EVERY_LOCK}
            is_full = remains.locked is None and len(taken) > NOTED_FILES_MAX
            changed = replace(remains, taken=None if is_full else taken)
            _put(transaction.tables, REMAINS, remains.session, changed)
    return Done()


def pass_remains(transaction: Transaction, command: PassRemains) -> Done:
    """The changes that need the reservations were answered long ago, so they may exceed a quota."""
    tables, heir = transaction.tables, command.session
    left = inheritance(tables, command.predecessor)
    if left is None or transaction.find_session(heir) is None:
        return Done()
    if left.inode_ranges:
        ranges = sorted((*left.inode_ranges, *reservations.inode_ranges(tables, heir)))
        reservations.put_inode_ranges(tables, heir, tuple(ranges[-reservations.RESERVATIONS_MAX :]))
    for quota, files, size in left.rooms:
        if quota_use.find(tables, quota) is not None:
            for one in quota_use.chain(tables, quota):
                files = _within(
                    files, one.files_used + one.promised_files, one.files_max, FILES_MAX
                )
                size = _within(size, one.bytes_used + one.promised_bytes, one.bytes_max, BYTES_MAX)
            had_files, had_size = quota_use.reservation_of(transaction, heir, quota)
            quota_use.put_reservation(transaction, heir, quota, had_files + files, had_size + size)
            quota_use.add(transaction, Use(quota, 0, 0), files, size)
    _put(tables, INHERITANCE, command.predecessor, replace(left, inode_ranges=(), rooms=()))
    return Done()


def _within(wanted: int, taken: int, limit: int, excess_max: int) -> int:
    return max(0, min(wanted, limit + min(limit, excess_max) - taken)) if limit else wanted


def drop_remains(transaction: Transaction, command: DropRemains) -> Done:
    for session in command.predecessors:
        _drop(transaction.tables, session)
    return Done()


def _put(tables: Tables, prefix: bytes, session: int, record: Message) -> None:
    tables.put(SETTINGS, prefix + key(session), encode_blob(encode(record)))


def _drop(tables: Tables, session: int) -> None:
    for prefix in (REMAINS, INHERITANCE):
        tables.delete(SETTINGS, prefix + key(session))
