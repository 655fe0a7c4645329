"""Tracks when each session was last heard, and which inodes it has open.

Only the leader has this, in memory. For a new leader all sessions count as just heard, and their
open inodes are unknown. No orphan may be removed until each session has reported what it has open
(`RegisterOpens`), or has expired. Its first report does not count for that: it may have been sent
long before this leader was elected, and delayed. A heartbeat after it follows this leader's answer.

The message about a close may be lost with its connection. So an inode that is missing from two
reports in a row counts as closed. It may be missing from one report only because the answer to its
open was in flight.

The `reaper` ends expired sessions through a replicated command, which also closes their files. A
session that an operator drops is refused from then on, and expires sooner.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

import trio

from dfs.errors import Code, Failure
from dfs.net.rpc import Connection
from dfs.rules.levels import FLOOR, OURS, Release

STALL_S = 60.0  # a session with a credential may owe an answer for so long (`master.access.stalls`)


@dataclass(slots=True)
class LiveSession:
    heard_at: float  # boottime
    ttl_s: float
    dropped: bool = False
    # It ends for another reason than silence, so its client cannot recover it.
    is_expelled: bool = False
    registered: bool = False
    registrations: int = 0
    # inode -> number of the last report that had it
    opens: dict[int, int] = field(default_factory=dict)
    release: Release | None = None  # of the client; None until a new leader has heard from it
    gone: trio.Event | None = None  # set when its connection ends; None before the first connection
    follows_sizes: bool = False  # it wants new sizes of its open files
    confirmed: bool = False  # it has sent a report since this leader first answered it
    probed_on: Connection | None = None  # where its client has answered a request of this leader
    cleaned: int = 0  # the cleaning of erasures for which its disk cache has been emptied
    shards_version: int = 0  # of the `Shards` that its client knows
    lacks_lanes: bool = False
    lacks_root: bool = False
    lacks_host_pids: bool = False
    rescue_folders: tuple[str, ...] = ()

    def may_be_using(self, inode: int) -> bool:
        if not self.registered:
            return True
        return inode in self.opens and (self.gone is None or not self.gone.is_set())


class LiveSessions:
    """The sessions as the leader sees them.

    Sessions that are `known` from the replicated state get a full time to live. Every method takes
    `now`, in seconds of boottime.
    """

    def __init__(self, ttl_s: float, known: Iterable[int] = (), now: float = 0.0) -> None:
        self._ttl_s = ttl_s
        self._live = {session: LiveSession(now, ttl_s) for session in known}

    def begin(self, session: int, now: float, release: Release = OURS) -> None:
        """Add a new session, which has nothing open."""
        self._live[session] = live = LiveSession(now, self._ttl_s, release=release)
        live.registered = live.confirmed = True

    def end(self, session: int) -> None:
        self._live.pop(session, None)

    def drop(self, session: int, ttl_s: float, *, is_silent: bool = False) -> None:
        """Refuse the session from now on. It expires `ttl_s` after its last heartbeat."""
        if session in self._live:
            live = self._live[session]
            live.is_expelled |= not is_silent
            live.dropped, live.ttl_s = True, ttl_s

    def find(self, session: int) -> LiveSession | None:
        """The session's record; None if it is unknown."""
        return self._live.get(session)

    def touch(self, session: int, now: float) -> LiveSession:
        """Note a heartbeat. Raises Failure(NO_SESSION)."""
        live = self._live.get(session)
        if live is None or live.dropped:
            raise Failure(Code.NO_SESSION, f"session {session:#x} is not known or has expired")
        live.heard_at = now
        return live

    def register(
        self, session: int, inodes: Iterable[int], now: float, release: Release = OURS
    ) -> LiveSession:
        """Take a report of all inodes that the session has open."""
        live = self.touch(session, now)
        live.release = release
        live.registrations += 1
        live.opens.update(dict.fromkeys(inodes, live.registrations))
        kept = live.registrations - 1
        live.opens = {inode: at for inode, at in live.opens.items() if at >= kept}
        live.registered = True
        return live

    def open(self, session: int, inode: int) -> None:
        """Note that the session has the inode open. Ignored if the session has just ended."""
        if session in self._live:
            self._live[session].opens[inode] = self._live[session].registrations

    def connected(self, session: int, closed: trio.Event) -> None:
        """Note the session's connection by the event that is set when it ends."""
        if session in self._live:
            self._live[session].gone = closed

    def is_open_elsewhere(self, session: int, inode: int) -> bool:
        """Whether another live session has the inode open, as far as is known.

        A session whose connection has ended counts as dead, long before it expires: callers ask
        because a client may have been killed. A session that a new leader has not heard from yet
        counts as alive.
        """
        return any(
            other != session and live.may_be_using(inode) for other, live in self._live.items()
        )

    def following(self, inode: int, besides: int) -> list[int]:
        """The other sessions that have the inode open and want its new sizes."""
        return [
            session
            for session, live in self._live.items()
            if live.follows_sizes and inode in live.opens and session != besides
        ]

    def followed(self) -> dict[int, None]:
        """The inodes of which any session wants new sizes."""
        lives = (live for live in self._live.values() if live.follows_sizes)
        return dict.fromkeys(inode for live in lives for inode in live.opens)

    def release(self, session: int, inode: int) -> None:
        """Note that the session has closed its last handle of the inode."""
        if session in self._live:
            self._live[session].opens.pop(inode, None)

    def expired(self, now: float) -> list[int]:
        """The sessions that have expired, in the order of their ids."""
        return sorted(s for s, live in self._live.items() if now - live.heard_at > live.ttl_s)

    def next_expiry(self, now: float) -> float:
        """Seconds until a session may expire; the time to live if there is none."""
        until = [live.heard_at + live.ttl_s for live in self._live.values()]
        return max(0.0, min(until, default=now + self._ttl_s) - now)

    def all_registered(self) -> bool:
        """Whether the open inodes of all sessions are known, so that orphans can be found."""
        return all(live.confirmed for live in self._live.values())

    def below(self, level: int) -> int:
        """How many of their clients do not know that level, as far as is known."""
        releases = (live.release for live in self._live.values())
        return sum((FLOOR if release is None else release.level) < level for release in releases)

    def rescue_folders(self) -> tuple[str, ...]:
        return tuple(path for live in self._live.values() for path in live.rescue_folders)

    def is_open(self, inode: int) -> bool:
        return any(inode in live.opens for live in self._live.values())

    def __len__(self) -> int:
        return len(self._live)
