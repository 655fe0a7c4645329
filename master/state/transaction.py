"""The state while one log entry is applied: a batch of commands that share one time.

This module owns the records that one batch changes repeatedly (counters, sessions, counts of
replica sets). They are decoded once, changed in memory, and written back once by `commit`. All
other tables are written directly, so they may be read from `tables` at any time. Only
`files.effects.carry_out` writes the namespace's rows.

Invariant: a command refuses before its first change. There is no roll-back.
"""

from collections.abc import Callable, Iterator

from dfs.layout import ROOT_INODE
from dfs.messages.metadata import Answer, Numbered
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace import shard_inodes
from dfs.rules.namespace.records import NUMBER_END, encode_blob, key, new_root
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.state import records
from master.state.level import level_of
from master.state.records import Counters, Orphan, SessionRecord
from master.state.volumes import shards

# Has an operation performed, and returns its answer. It must change nothing else of the state (C7).
Observer = Callable[["Transaction", Callable[[Numbered], Answer], Numbered], Answer]


class Transaction:
    """One batch that is being applied. All its changes happen at the time `now_ns`."""

    __slots__ = (
        "_changed_sessions",
        "_replica_sets",
        "_sessions",
        "called_ns",
        "check_rows",
        "clock_ns",
        "counters",
        "days",
        "empties",
        "is_answered",
        "keep",
        "level",
        "now_ns",
        "observer",
        "operation",
        "quota_growth",
        "sender",
        "tables",
        "uid",
    )

    def __init__(self, tables: Tables, now_ns: int) -> None:
        self.tables = tables
        self.clock_ns = now_ns  # of the leader; the state's time may be later (`clock_jumps`)
        self.sender = 0  # the session whose operation is applied; 0: it is no operation
        self.is_answered = False  # whether the client has answered the operation by itself
        self.operation: object = None
        self.observer: Observer | None = None
        self.called_ns = 0  # when the client has answered it; 0: it has not
        # the file that the operation truncates to 0 bytes, perhaps in several steps
        self.empties = 0
        self.keep = 0  # a `Keep`: for how long the trash has what the operation loses
        self.uid = 0  # the user on whose behalf the operation runs
        self.level = level_of(tables)
        # `trash.days_of` by directory, during a run of unlinks, which cannot change it
        self.days: dict[int, int] = {}
        # Refuses what the operation of a limited session has changed (`volumes.confinement`).
        self.check_rows: Callable[[Rows], None] | None = None
        # quota -> files and bytes that are not in its record yet (`quotas.quota_use.settle`)
        self.quota_growth: dict[int, list[int]] = {}
        self._sessions: dict[int, SessionRecord | None] = {}
        self._changed_sessions: dict[int, SessionRecord] = {}
        self._replica_sets: dict[bytes, int] = {}
        stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
        if stored is None:
            first_inode = shard_inodes.numbers(shards.own(tables)).start
            self.counters = Counters(first_inode, 1, now_ns, 1, 0, 0)
            self.now_ns = now_ns
            tables.put(names.INODES, key(ROOT_INODE), new_root(now_ns).encode())
        else:
            self.counters = Counters.decode(stored)
            self.now_ns = max(now_ns, self.counters.now_ns)

    @property
    def is_limited(self) -> bool:
        """Whether a credential has asked for the present operation or restore."""
        return self.check_rows is not None or getattr(self.operation, "leaves_version", False)

    def rows(self) -> Rows:
        """Return the namespace for one operation."""
        return Rows(self.tables, self.now_ns, self.counters.next_inode)

    def take_number(self) -> int:
        """Return an inode number that was never used."""
        number = self.counters.next_inode
        self.counters.next_inode = number + 1
        return number

    def add_orphan(self, number: int, orphan: Orphan) -> None:
        self.tables.put(names.ORPHANS, key(number), orphan.encode())

    # -- sessions

    def find_session(self, number: int) -> SessionRecord | None:
        try:
            return self._sessions[number]
        except KeyError:
            pass
        session = None
        if 0 < number < NUMBER_END:
            stored = self.tables.get(names.SESSIONS, key(number))
            session = None if stored is None else SessionRecord.decode(number, stored)
        self._sessions[number] = session
        return session

    def put_session(self, session: SessionRecord) -> None:
        """Store a new or changed session."""
        self._sessions[session.number] = self._changed_sessions[session.number] = session

    def forget_session(self, number: int) -> None:
        self._sessions[number] = None
        self._changed_sessions.pop(number, None)
        self.tables.delete(names.SESSIONS, key(number))

    # -- replica sets

    def count_replica_set(
        self, redundancy: Redundancy, servers: tuple[int, ...], change: int
    ) -> None:
        """Add `change` to the number of chunks with this replica set. Packed chunks have none."""
        if servers:
            self.adjust_replica_set(records.replica_set_key(redundancy, servers), change)

    def adjust_replica_set(self, set_key: bytes, change: int) -> None:
        """Like `count_replica_set`, for a key of the table."""
        self._replica_sets[set_key] = self.replica_set_count(set_key) + change

    def replica_set_count(self, set_key: bytes) -> int:
        """Return how many chunks have this replica set."""
        if set_key not in self._replica_sets:
            stored = self.tables.get(names.REPLICA_SETS, set_key)
            return 0 if stored is None else records.decode_number(stored)
        return self._replica_sets[set_key]

    def replica_sets(self) -> Iterator[tuple[Redundancy, tuple[int, ...]]]:
        """Yield (redundancy, servers) of every set that some chunk has now."""
        pending = dict(self._replica_sets)
        for set_key, _ in self.tables.scan(names.REPLICA_SETS):
            if pending.pop(set_key, 1):
                yield records.decode_replica_set_key(set_key)
        for set_key, count in pending.items():
            if count:
                yield records.decode_replica_set_key(set_key)

    # -- the end

    def commit(self) -> None:
        """Write back the records that were changed in memory."""
        put = self.tables.put
        for number, session in self._changed_sessions.items():
            put(names.SESSIONS, key(number), session.encode())
        for set_key, count in self._replica_sets.items():
            if count:
                put(names.REPLICA_SETS, set_key, records.encode_number(count))
            else:
                self.tables.delete(names.REPLICA_SETS, set_key)
        self.counters.now_ns = self.now_ns
        put(names.COUNTERS, records.COUNTERS_KEY, self.counters.encode())
        if self.tables.get(names.SETTINGS, records.FORMAT_KEY) is None:
            put(names.SETTINGS, records.FORMAT_KEY, encode_blob(b""))
