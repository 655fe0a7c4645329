"""Answers readers of the feed of changes, and prunes the feed.

Entries of deleted names and inodes stay for a week. The oldest go earlier if there are more than
`GONE_MAX`. While the masters lack space, only those of the last minute stay.

Every gateway follows the feed. So that a hundred of them do not take the leader's core, readers
that wait are answered in rounds: the more there are, the longer the pause. After one round they
all have the same cursor, and share one answer.
"""

from collections.abc import Callable

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.feed import WAIT_S, Changed, ChangedName, GetChanges, TurnFeedOff
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.records import Inode, decode_entry, key_number
from dfs.rules.namespace.tables import DENTRIES, INODES
from master.clients.disk_space import DiskSpace
from master.leases.leases import Leases
from master.periodic import LeaderJob
from master.shared import Shared
from master.state.activity import feed
from master.state.activity.feed import Change
from master.state.commands import PruneFeed, SetFeed
from master.state.files import name_index
from master.state.mirror.records import must_be_whole
from master.state.recovery import recovering
from master.tables import SETTINGS

PAGE = 1000  # changes in an answer, and about as many names
NAMES_MAX = 3000
PAUSE_PER_READER_S, PAUSE_MAX_S = 0.005, 0.5  # between two rounds
PRUNED_AT_ONCE = 1000
PRUNE_EVERY_S, PRUNE_OFF_EVERY_S = 5.0, 60.0  # while the feed is on, and while it is off
KEPT_NS = 7 * 86_400 * 10**9
KEPT_WHEN_FULL_NS = 60 * 10**9  # enough for readers that follow
GONE_MAX = 1_000_000  # entries; a removed file has two, for its name and its inode


class FeedReader:
    """The handlers of the feed, and the task that keeps it short."""

    def __init__(
        self, shared: Shared, leases: Leases, want_index: Callable[[], None] = lambda: None
    ) -> None:
        self._want_index = want_index
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._leases, self._disk_space, self._retention_ns = (
            leases,
            DiskSpace(shared),
            shared.retention_ns,
        )
        self._next_round_s = 0.0  # monotonic
        self._last_page: tuple[tuple[int, GetChanges], Changed] | None = None  # by applied index
        self.job = LeaderJob(shared.env, "feed-pruning", self._prune, self._interval_s)

    def handlers(self) -> Handlers:
        return {GetChanges: self._list, TurnFeedOff: self._turn_off}

    async def _list(self, request: Request) -> Changed:
        message: GetChanges = request.message
        if message.waits:
            await self._wait(message.number)
        must_be_whole(self._tables)
        now = feed.find(self._tables)
        if now is None and not message.feed:
            await self._leases.propose(SetFeed(True))
            now = feed.find(self._tables)
        if now is None or (message.feed and message.feed != now.name(self._raft.lineage)):
            raise Failure(Code.STALE_VERSION, "the feed of this cursor is over: begin without one")
        if not message.feed:
            return Changed(
                now.name(self._raft.lineage), now.last, repairs=feed.repairs(self._tables)
            )
        if message.number < now.floor or message.number > now.last:
            text = "the cursor is too old: begin without one"
            raise Failure(Code.STALE_VERSION, text)
        return self._page_of_round(message, now) if message.waits else self._page(message, now)

    async def _wait(self, number: int) -> None:
        """Wait for the next round and for a change after that number, at most `WAIT_S` in all."""
        clock = self._env.clock
        pause_s = max(0.0, self._next_round_s - clock.monotonic())
        if pause_s:
            await clock.sleep(pause_s)
        await self._raft.until(lambda: not self._is_last(number), WAIT_S - pause_s)
        self._leases.check_leading()

    def _page_of_round(self, message: GetChanges, now: feed.Feed) -> Changed:
        asked = self._raft.applied_index, message
        if self._last_page is None or self._last_page[0] != asked:
            self._last_page = asked, self._page(message, now)
        page = self._last_page[1]
        if page.changes and not page.has_more:  # readers that are behind catch up at full speed
            now_s = self._env.clock.monotonic()
            next_s = max(self._next_round_s, now_s) + PAUSE_PER_READER_S
            self._next_round_s = min(next_s, now_s + PAUSE_MAX_S)
        return page

    def _page(self, message: GetChanges, now: feed.Feed) -> Changed:
        found = feed.since(self._tables, message.number, PAGE)
        last = found[-1].number if len(found) == PAGE else now.last
        changes, names = tuple(map(self._described, found)), None
        if message.locates:
            count, names = self._located(changes)
            changes, last = (
                changes[:count],
                last if count == len(found) else found[count - 1].number,
            )
        repairs = feed.repairs(self._tables)
        return Changed(message.feed, last, changes, last < now.last, names, repairs)

    def _is_last(self, number: int) -> bool:
        now = feed.find(self._tables) if self._raft.may_read() else None
        return now is not None and now.last == number

    def _located(
        self, changes: tuple[ChangedName, ...]
    ) -> tuple[int, tuple[ChangedName, ...] | None]:
        """Return how many of the changes fit into an answer, and their `Changed.names`."""
        if not name_index.is_whole(self._tables):
            self._want_index()
            return len(changes), None
        names, seen = list[ChangedName](), set[int]()
        for count, change in enumerate(changes):
            if len(names) >= PAGE:
                return count, tuple(names)
            pending = [change.directory or change.inode]
            while pending:
                if (inode := pending.pop()) not in seen:
                    seen.add(inode)
                    found = name_index.names_of(self._tables, inode, NAMES_MAX)
                    names += (self._inode(*name, inode) for name in found)
                    pending += (directory for directory, _ in found)
                if len(names) >= NAMES_MAX:
                    return len(changes), None
        return len(changes), tuple(names)

    def _described(self, change: Change) -> ChangedName:
        number = key_number(change.thing, 1)
        if change.thing[:1] == feed.INODE:
            return self._inode(0, b"", number)
        entry = self._tables.get(DENTRIES, change.thing[1:])
        if entry is None:
            gone_ns = feed.gone_ns(self._tables, change.thing)
            return ChangedName(number, change.thing[9:], change.inode, True, gone_ns=gone_ns)
        return self._inode(number, change.thing[9:], decode_entry(entry)[0])

    def _inode(self, directory: int, name: bytes, number: int) -> ChangedName:
        row = self._tables.get(INODES, number.to_bytes(8, "big"))
        if row is None or not Inode.links_of(row):
            return ChangedName(directory, name, number, True)
        inode = Inode.decode(number, row)
        return ChangedName(directory, name, number, False, inode.attributes(), inode.entries)

    async def _turn_off(self, request: Request) -> Done:
        await self._leases.propose(SetFeed(False))
        return Done()

    def _interval_s(self) -> float:
        is_on = self._tables.get(SETTINGS, feed.ON) is not None  # it may be unreadable
        return PRUNE_EVERY_S if is_on else PRUNE_OFF_EVERY_S

    async def _prune(self) -> None:
        while self._raft.may_read() and recovering(self._tables) is None:
            if not await self._prune_some():
                break

    async def _prune_some(self) -> bool:
        """Returns whether there may be more."""
        now = feed.latest(self._tables)
        gone = self._due(now) if now.gone else ()
        if not gone and not feed.leftovers(self._tables, now.floor, 1):
            return False
        await self._leases.propose(PruneFeed(gone, PRUNED_AT_ONCE))
        return True

    def _due(self, now: feed.Feed) -> tuple[bytes, ...]:
        """Return the entries of what is gone that are to be dropped next."""
        if now.gone > GONE_MAX:
            return feed.oldest_gone(self._tables, min(now.gone - GONE_MAX, PRUNED_AT_ONCE))
        kept_ns = KEPT_NS if self._disk_space.has_for_names() else KEPT_WHEN_FULL_NS
        return feed.oldest_gone(self._tables, PRUNED_AT_ONCE, self._retention_ns() - kept_ns)
