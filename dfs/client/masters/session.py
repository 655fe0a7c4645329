"""One session of a client: all that ends with it, in one object.

`Sessions.current` is the client's session. Work that belongs to a session holds the object, and
puts what it gets into the object. After an answer it asks `is_over`; nothing compares numbers.

**A session begins** in the step in which the one before it ends, and the first one with the client.
It has no number until the masters open it. What is done in between belongs to it already: a file
that is opened then is the first thing that the masters hear of.

**A session ends** once, in `Sessions.lose`, in one step: nothing waits in there. What the client
has beside (leases, locks, open files, the connection to the leader) is notified in the same step.

If a session ends while

    a batch is being sent      its operations go to the next session, unless one of them may have
                               been carried out: that one fails, or gets its inherited answer
    an answer is in flight     the task that waits for it holds the session that is over, so what
                               the answer gives is lost with that session
    it is being introduced the introduction fails, and the next session is opened in its place
    a caller is cancelled      nothing changes: operations run in the client's nursery
    another task ends it, too  the second one has no effect: it names the session that it means
"""

import errno
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field

import trio

from dfs.client.masters.commit_queue import CommitQueue
from dfs.client.meter import ClientMeter
from dfs.client.replay.journal import Change, Journal, Leftover
from dfs.errors import Code, Failure
from dfs.messages.metadata import Answer, Replica
from dfs.rules.namespace.storage_classes import key_of

UNDONE = "undone"  # as `detail` of NO_SESSION: the call has had no effect, and can be repeated
Mark = tuple[int, int]  # a moment of a session: how many changes and writes it has had


@dataclass(slots=True)
class SequenceNumbers:
    """The numbers of a session's operations, and which of these have no answer yet."""

    following: int = 1
    unanswered: dict[int, None] = field(default_factory=dict)  # in rising order

    def take(self) -> int:
        """The number of the next operation."""
        sequence = self.following
        self.following += 1
        self.unanswered[sequence] = None
        return sequence

    def answered_below(self) -> int:
        """All numbers below this one have their answers: masters may delete those."""
        return next(iter(self.unanswered), self.following)

    def span(self) -> int:
        """From the first number without an answer to the next one: masters keep so many answers."""
        return self.following - self.answered_below()


class Opens:
    """The handles of a session by inode, and which of these inodes the leader knows to be open.

    A file is opened under a lease without asking the leader. The leader hears of it with the next
    heartbeat, or when it recalls the lease, which it does before it removes the last name.

    A file that programs have closed stays open until its data is written out. That holds if its
    last name is removed meanwhile, too: the trash may keep the file.
    """

    def __init__(self) -> None:
        self._handles: Counter[int] = Counter()
        self._reported: set[int] = set()

    def __contains__(self, inode: int) -> bool:
        return inode in self._handles

    def add(self, inode: int) -> None:
        """Count one more handle."""
        self._handles[inode] += 1

    def remove(self, inode: int) -> bool:
        """Count one handle less. Returns whether the leader has to hear that it was the last."""
        if self._handles[inode] > 1:
            self._handles[inode] -= 1
            return False
        del self._handles[inode]
        is_reported = inode in self._reported
        self._reported.discard(inode)
        return is_reported

    def report(self, inode: int) -> bool:
        """Return whether the inode is open, and record that the leader is about to learn that."""
        if inode in self._handles:
            self._reported.add(inode)
        return inode in self._handles

    def report_all(self) -> tuple[int, ...]:
        """Return all open inodes, and record that the leader is about to learn them."""
        self._reported = set(self._handles)
        return tuple(self._handles)


@dataclass(frozen=True, slots=True)
class PreallocatedChunk:
    """A chunk that may be made, and its servers."""

    handle: int
    replicas: tuple[Replica, ...]
    wanted: int
    until: float  # monotonic
    token: bytes = b""
    key_digests: tuple[bytes, ...] = ()  # as in `ChunksTaken`

    def key_digest(self, key_class: int) -> bytes:
        """Return that of the class's key; b"" if it has none, or is newer than this chunk."""
        number = key_of(key_class)
        return self.key_digests[number] if number < len(self.key_digests) else b""


@dataclass(slots=True)
class QuotaReservation:
    """The part of one quota that this client may still use, less what files have reserved.

    Commits may use more bytes than were reserved for them. Then `bytes` can be negative.
    """

    files: int = 0
    bytes: int = 0


@dataclass(slots=True, eq=False)
class ClientSession:
    """All that belongs to one session. Only `Sessions` begins and ends it."""

    commits: CommitQueue  # changes that the masters do not know yet
    number: int = 0  # 0: the masters have not opened it yet
    is_over: bool = False
    _scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    sequence: SequenceNumbers = field(default_factory=SequenceNumbers)
    opens: Opens = field(default_factory=Opens)
    journal: Journal | None = None  # of a mount
    # Once it is over: the answers that were in flight, if its remains have had them.
    inherited: dict[int, Answer] | None = None
    is_adopted: bool = False  # a replay has opened it, and this client has not reported to it yet

    # Taken from the masters in advance, by `Numbers`, `ChunkPreallocator` and `QuotaReservations`:
    inode_numbers: deque[int] = field(default_factory=deque)  # replaced for each leader
    places: deque[PreallocatedChunk] = field(default_factory=deque)
    reservations: defaultdict[int, QuotaReservation] = field(
        default_factory=lambda: defaultdict(QuotaReservation)
    )  # by quota
    # By inode: a quota, and how many of its bytes are reserved for data that is not committed.
    reserved: dict[int, tuple[int, int]] = field(default_factory=dict)

    async def run(self) -> None:
        """Do the session's own work until it is over."""
        with self._scope:
            await self.commits.run()

    def end(self) -> None:
        """End the session, and its work with it."""
        self.is_over = True
        self._scope.cancel()

    def mark(self) -> Mark:
        return self.commits.added, self.journal.entered if self.journal else 0

    def lacks_changes_before(self, mark: Mark) -> bool:
        """Whether anything from before that moment is not committed."""
        changes, writes = mark
        return self.commits.done < changes or bool(self.journal and self.journal.has_one_of(writes))

    def close_journal(self, times: list[Change]) -> Leftover:
        """Return the journal of a session that ends. `times` follow its last change."""
        assert self.journal is not None
        commits, following = self.commits, self.sequence.following
        changes = [*commits.entries(), *times]
        return self.journal.close(self.number, following, changes, commits.done, commits.in_flight)

    def must_not_be_over(self) -> None:
        """Raise NO_SESSION for what may not be done in a later session."""
        if self.is_over:
            raise expired()


@dataclass(frozen=True, slots=True)
class ShardSteps:
    """Changes that belong together, in any shards: when they began, and how many sessions each
    shard's client had lost by then."""

    began_at: float  # monotonic
    lost_sessions: dict[int, int]

    def are_lost(self, shard: int, meter: ClientMeter) -> bool:
        return meter.lost_sessions != self.lost_sessions.get(shard, 0)


Steps = ClientSession | ShardSteps  # to which a change belongs, and without which it is not made


def cut_off() -> Failure:
    text = "the gateway was cut off from the masters: what was changed last is lost"
    return Failure(Code.NO_SESSION, text)


def expired() -> Failure:
    """The error for what belongs to a session that is over."""
    return Failure(Code.NO_SESSION, "the session has expired", errno=errno.EIO, detail=UNDONE)
