"""Snapshots of the whole file system. Wire ids 280 to 299, and 315.

`master.history.snapshots.taking` describes how one is taken, and `master.state.snapshots` their
records.
"""

from dfs.net.rpc.codec import Message

BEFORE_REWIND, ON_ALERT = "rewind", "alert"

# -- operators and the leader


class Snapshot(Message, tag=280):
    """One snapshot. Numbers rise. `every_s` names the schedule that has made it; 0: a person.

    `cursor` is feed and number of its moment (`dfs.messages.feed`), if the feed was on.
    """

    number: int
    name: bytes
    taken_ns: int
    every_s: int
    root: int  # its root directory (`dfs.rules.namespace.snapshot_inodes`)
    cursor: tuple[int, int] | None = None
    erased_ns: int = 0  # when an erasure has last changed it; 0: never
    occasion: str = ""  # BEFORE_REWIND or ON_ALERT, if dfs has taken it without a schedule


class CreateSnapshot(Message, tag=281):
    """Take a snapshot. Answers `Creating`, and is repeated until that has the snapshot.

    `token` is a random number above 0; requests with the same one mean the same snapshot. Without a
    `name` the snapshot is named after its time. Raises EEXIST, EINVAL, ENOSPC, and EBUSY with the
    reason why no snapshot can be taken now.

    `rewinds_to` is the number of the snapshot to which a folder is about to be rewound (ENOENT).
    That one is protected for a day, and the new one expires by itself. If its name is taken, it
    gets a number. A volume's credential must name a snapshot, and give no name. `person` is the uid
    of who rewinds. Only their own rewinds displace it. What they restore through `session` raises
    no alert.
    """

    token: int
    name: bytes = b""
    rewinds_to: int | None = None  # 0: to none in particular
    person: int = 0
    session: int = 0


class Creating(Message, tag=282):
    """`step` says what the leader waits for. `silent` are clients that have not handed over.

    `unended` are inodes of dead clients' files whose last appends the snapshot may lack.
    """

    step: str
    snapshot: Snapshot | None = None
    silent: tuple[str, ...] = ()
    unended: tuple[int, ...] = ()


class ListSnapshots(Message, tag=283):
    """Answers `Snapshots`: a page of those with numbers below `before`; 0: from the newest on."""

    before: int = 0


class Schedule(Message, tag=284):
    """A snapshot every so many seconds, of which the newest `keep` stay. `due_ns`: the next one.

    With `if_changed`, one is skipped unless people's files have changed. They expire after `keep`
    intervals, and may be evicted at any age when space runs out.
    """

    every_s: int
    keep: int
    due_ns: int = 0
    if_changed: bool = False


class Snapshots(Message, tag=285):
    """Snapshots, the newest first. `going`: how many are still being deleted."""

    snapshots: tuple[Snapshot, ...]
    ends: bool
    schedules: tuple[Schedule, ...]
    root_only: bool
    going: int


class RemoveSnapshot(Message, tag=286):
    """Remove the snapshot with that number. Answers Done, also if it is gone already."""

    number: int


class SetSchedule(Message, tag=287):
    """Add or change a schedule, or end it with `keep` 0. Its snapshots stay then. Answers Done.

    It is a command of the log, too. Raises EINVAL.
    """

    schedule: Schedule


class SetAccess(Message, tag=288):
    """Say whether only root gets into snapshots. Answers Done. It is a command of the log, too."""

    root_only: bool


# -- comparing (`dfs.client.diff`). Snapshot 0 is the present. ENOENT: a snapshot is gone.


class Entry(Message, tag=315):
    """A name in a directory, and the inode that it leads to. Numbers are those of the present."""

    directory: int
    name: bytes
    inode: int
    mode: int


class ListTouched(Message, tag=294):
    """Answers `Touched`: a page of what differs. `holder` and `after` are from the page before."""

    older: int
    newer: int
    holder: int = 0
    after: bytes = b""


class Touched(Message, tag=295):
    """Entries that only the older or only the newer snapshot has, and inodes that differ.

    Several pages may have the same one. `holder` is 0 on the last page.
    """

    lost: tuple[Entry, ...]
    gained: tuple[Entry, ...]
    changed: tuple[int, ...]
    holder: int
    after: bytes


class ReadEntries(Message, tag=296):
    """Answers `Entries`: a page of a directory, or of all directories (0).

    `start` is from the page before. With `wanted`, only entries that lead to these inodes are
    returned.
    """

    snapshot: int
    directory: int
    start: bytes = b""
    wanted: tuple[int, ...] = ()


class Entries(Message, tag=297):
    """A page may have no entries. `start` is empty on the last one."""

    entries: tuple[Entry, ...]
    start: bytes


class GetParents(Message, tag=298):
    """Answers `Parents`, for the first ones if there are many."""

    snapshot: int
    directories: tuple[int, ...]


class Parents(Message, tag=299):
    """The parent of each directory; 0 for what is no directory in that snapshot."""

    parents: tuple[int, ...]


# -- the leader and clients


class HandOver(Message, tag=290):
    """Commit all that was written and changed so far. Answers Done when that is so.

    With `pauses` the client first stops to write, until the answer to a later heartbeat says
    that the pause is over.
    """

    session: int
    pauses: bool


class Resume(Message, tag=291):
    """A notice: the pause is over, so send a heartbeat now."""


# -- the leader and chunkservers


class SyncFrozen(Message, tag=292):
    """Make the replicas with handles below `frontier` durable. Answers `Frozen`.

    `away` are the servers that count as dead. What they have sent so far is refused from now on.
    """

    frontier: int
    away: tuple[int, ...] = ()


class Frozen(Message, tag=293):
    """`doubtful` are replicas that may differ from others of their chunk: handle and version."""

    doubtful: tuple[tuple[int, int], ...]
