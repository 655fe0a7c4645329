"""Requests of operators to the leader about sessions and leases.

Wire ids 98, 99, 250 to 254, 483, 1741 and 1742.
Answers have a bounded size: sessions come in pages, and only the most important inodes are listed.
"""

import enum

from dfs.net.rpc.codec import Message


class SessionState(enum.StrEnum):
    """How the leader sees a session. Programs use these words, so they never change."""

    ALIVE = "alive"
    SILENT = "silent"  # for longer than leases last: it has none, or loses those that others want
    AWAITED = "awaited"  # a new leader does not know its leases yet
    ENDING = "ending"  # an operator has dropped it, and its leases have not expired yet


class GetSessions(Message, tag=98):
    """Answers `Sessions`: the sessions with a number above `after`."""

    after: int = 0


class GetLeases(Message, tag=99):
    """Answers `LeaseOverview`, with at most `limit` inodes in each list."""

    limit: int


class SessionStatus(Message, tag=250):
    """One session.

    `owned`: inodes that the client may have changed without having reported it yet.
    """

    session: int
    client: str  # the client's own description: host, pid and mount point for a mount
    state: str  # a SessionState
    begun_ns: int
    silent_s: float
    leases: int
    owned: int
    opens: int  # number of open inodes
    owes_s: float  # for how long others have waited for one of its leases; 0: nobody waits
    version: str = ""  # of dfs; "" while a new leader has not heard from it
    lacks_lanes: bool = False  # see `RegisterOpens`
    lacks_root: bool = False  # likewise
    lacks_host_pids: bool = False  # likewise


class Sessions(Message, tag=251):
    """A page of sessions, ordered by number. `ends` marks the last page."""

    sessions: tuple[SessionStatus, ...]
    ends: bool


class LeasedInode(Message, tag=252):
    """An inode that several clients want.

    `recalls`: how often leases on it were recalled in about the last minute. `awaited_s`: for how
    long clients have been waiting for a recall now. `fought_over`: its owner has changed twice
    within a second.
    """

    inode: int
    path: bytes  # b"" if finding it would take long
    holders: int  # number of sessions
    sessions: tuple[int, ...]  # some of them
    owner: int  # 0: nobody
    recalls: float
    awaited_s: float
    fought_over: bool


class FollowedFile(Message, tag=483):
    """A file whose writer waits for other mounts to learn each new size.

    `waits`: how often it did in about the last minute. Clients are named by their descriptions.
    """

    inode: int
    path: bytes  # b"" if finding it would take long
    waits: float
    writer: str
    followers: int  # number of sessions
    clients: tuple[str, ...]  # some of them


class LeaseOverview(Message, tag=253):
    """Statistics of all leases, and the inodes that cause the most recalls."""

    sessions: int  # number of sessions with leases
    leases: int
    owned: int  # number of owned inodes
    busy: int  # inodes with a change that is in progress or waits for a client
    recalls: int  # since this master started, including recalls that were given up
    recall_p50_s: float
    recall_p99_s: float
    wanted: tuple[LeasedInode, ...]  # waited for longest first, then recalled most
    shared: tuple[LeasedInode, ...]  # those with the most holders first
    followed: tuple[FollowedFile, ...] = ()  # those with the most waits first


class DropSession(Message, tag=254):
    """End a session, whether or not its client is alive.

    Answers Done at once. The session ends when its leases have expired. An unknown session is no
    error, because the request may be a repetition.
    """

    session: int


class GetOpenFiles(Message, tag=1741):
    """Which files of that volume do other sessions have open?

    Answers `OpenFiles`, as of the clients' last heartbeats.
    """

    inode: int
    own_session: int


class OpenFiles(Message, tag=1742):
    """The first of `count`: inode, path or b"" if finding it would take long, and the client."""

    files: tuple[tuple[int, bytes, str], ...]
    count: int
