"""One cleaning: has all processes take out of their files what has died so far (X11 to X14).

Each place has a step that does some work, and returns what it still waits for. Places do not wait
for each other, apart from `AFTER`. A place is done when its step has found nothing twice in a row:
during one look, data may move from a server that is asked later to one that was asked before.

Only which places are done is stored. A new leader begins the others anew.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from types import MappingProxyType

from msgspec.structs import replace

from dfs.admin.formatting import counted
from dfs.client.masters.direct_queries import converse
from dfs.errors import Failure
from dfs.messages.erasure import CleanMaster, CleanQuarantine, MasterCleaning, Place, Remains
from dfs.net.rpc import Connection
from dfs.rules.namespace.records import key, key_number
from master.chunks.servers import Chunkservers
from master.clients.reaper import Reaper
from master.erasure.ledger import Ledger
from master.erasure.names import paged, prefixed
from master.history.audit import AuditService
from master.leases.sessions import LiveSessions
from master.packs.service import PackService
from master.search import SearchDirectory
from master.state import queries, search, snapshots
from master.state.activity import feed
from master.state.commands import PruneFeed
from master.state.erasure import records
from master.state.erasure.commands import DropTraces, PutCleaning
from master.state.erasure.present import quoting_refusal
from master.state.mirror import records as mirror
from master.state.records import decode_deletion
from master.tables import ANSWERS, CHUNKS, DELETIONS, SETTINGS

PLACES = Place.FEED, Place.PACKS, Place.CHUNKSERVERS, Place.SEARCH, Place.CACHES, Place.MASTERS
AFTER = MappingProxyType({Place.CHUNKSERVERS: Place.PACKS, Place.MASTERS: Place.FEED})
READERS_S = 5.0  # for clients to hear of it, and for those who follow the feed to catch up
ASK_S = 5.0


@dataclass(frozen=True, slots=True)
class Parts:
    """The parts of the leadership that a cleaning asks."""

    sessions: LiveSessions
    reaper: Reaper
    chunkservers: Chunkservers
    packs: PackService
    search: SearchDirectory
    audit: AuditService


class Cleaner:
    """The cleaning with that number, in one leadership. `waits` is what each place waits for."""

    def __init__(self, ledger: Ledger, parts: Parts, number: int) -> None:
        self._ledger, self._parts, self.number = ledger, parts, number
        self._shared, self._tables = ledger.shared, ledger.shared.tables
        self._began_at = self._shared.env.clock.monotonic()
        self._sweeping = set(snapshots.deleting(self._tables))
        self._is_reaped = False
        self._last_change = feed.latest(self._tables).last
        self._last_record = parts.audit.status().last
        self._pack_jobs: set[int] | None = None
        self._packs_below = 0
        self._deleted_until: tuple[int, int] | None = None  # a time, and the next handle then
        self._left: dict[Place, dict[str, None]] = {place: {} for place in PLACES}
        self.waits: dict[Place, str] = {}

    async def step(self) -> None:
        steps: dict[Place, Callable[[], Awaitable[str]]] = {
            Place.FEED: self._prune_feed,
            Place.PACKS: self._compact_packs,
            Place.CHUNKSERVERS: self._clean_chunkservers,
            Place.SEARCH: self._await_search,
            Place.CACHES: self._await_clients,
            Place.MASTERS: self._clean_masters,
        }
        for place, step in steps.items():
            if self._is_done(place) or not self._is_done(AFTER.get(place)):
                continue
            try:
                wait = await step()
            except Failure as failure:
                wait = failure.message
            if not wait and self.waits.get(place) == "":
                await self._finish(place)
            self.waits[place] = wait

    def _is_done(self, place: Place | None) -> bool:
        return place is None or records.cleaning(self._tables).done.get(place, 0) >= self.number

    async def _finish(self, place: Place) -> None:
        now, left = records.cleaning(self._tables), "; ".join(self._left[place])
        done = now.done | {place.value: self.number}
        await self._ledger.commit(
            PutCleaning(replace(now, done=done, left=now.left | {place.value: left}))
        )

    async def _until_dead(self) -> str:
        """Earlier versions may be in a removed snapshot or orphan that no name leads to."""
        self._sweeping.intersection_update(snapshots.deleting(self._tables))
        rounds = mirror.site_of(self._tables).rounds
        if self._sweeping or any(mirror.staged_before(self._tables, rounds)):
            return "removed snapshots are being freed"
        if not self._is_reaped:
            await self._parts.reaper.until_reaped()
            self._is_reaped = True
        return ""

    # -- the feed

    async def _prune_feed(self) -> str:
        tables, limit = self._tables, self._shared.limits.reap_batch
        if wait := await self._until_dead():
            return wait
        is_early = self._shared.env.clock.monotonic() < self._began_at + READERS_S
        if is_early and feed.find(tables) is not None:
            return "its readers catch up"
        gone = [
            at.removeprefix(feed.GONE)
            async for at, _ in paged(tables, SETTINGS, *prefixed(feed.GONE))
            if key_number(at, len(feed.GONE) + 8) <= self._last_change
        ]
        for some in self._ledger.batches(gone):
            await self._ledger.commit(PruneFeed(some, limit))
        return ""

    # -- data

    async def _compact_packs(self) -> str:
        packs = self._parts.packs
        if wait := await self._until_dead():
            return wait
        running = packs.jobs.running()
        self._pack_jobs = running if self._pack_jobs is None else self._pack_jobs & running
        if self._pack_jobs:
            return "packing jobs that began earlier still run"
        left = await packs.compact_all(self._packs_below)
        self._packs_below = left.below
        return left.problem or ("packs with dead data are being rewritten" if left.count else "")

    async def _clean_chunkservers(self) -> str:
        if self._deleted_until is None:
            now_ns = max(self._shared.raft.clock.now_ns(), queries.state_ns(self._tables))
            self._deleted_until = now_ns, queries.next_handle(self._tables)
        servers = [server for server, _, _ in queries.servers(self._tables)]
        waits = [await self._clean_chunkserver(one, *self._deleted_until) for one in servers]
        return _first(waits)

    async def _clean_chunkserver(self, server: int, until_ns: int, next_handle: int) -> str:
        chunkservers = self._parts.chunkservers
        live = chunkservers.connected(server)
        if live is None or not live.reported:
            return f"chunkserver {server} is away: start it, or run `dfs node remove {server}`"
        async for at, value in paged(self._tables, DELETIONS, key(server), key(server + 1)):
            is_later = until_ns < decode_deletion(value) <= queries.state_ns(self._tables)
            if not is_later and self._is_gone(key_number(at, 8)):
                return f"chunkserver {server} deletes old replicas after `deletion_grace_s`"
        remains: Remains = await chunkservers.order(server, CleanQuarantine(), timeout_s=ASK_S)
        if any(self._is_gone(handle) for handle in remains.unknown if handle < next_handle):
            return f"chunkserver {server} deletes unknown replicas after `unknown_grace_s`"
        if gone := tuple(filter(self._is_gone, remains.quarantined)):
            await chunkservers.order(server, CleanQuarantine(gone), timeout_s=ASK_S)
            return f"chunkserver {server} empties its quarantine"
        for disk in live.disks:
            if not disk.healthy:
                text = f"the failed disk {disk.path} of chunkserver {server}"
                self._left[Place.CHUNKSERVERS][text] = None
        return ""

    def _is_gone(self, handle: int) -> bool:
        return self._tables.get(CHUNKS, key(handle)) is None

    # -- caches

    async def _await_search(self) -> str:
        reports = self._parts.search.status().reports
        if not reports and search.is_expected(self._tables):
            return (
                "no search process runs: start it, or delete its index and run `dfs search forget`"
            )
        purging = "it purges its index"
        behind = (one for one in reports if one.cleaned != self.number)
        return _first([f"{one.address}: {one.problem or purging}" for one in behind])

    async def _await_clients(self) -> str:
        waits = []
        is_early = self._shared.env.clock.monotonic() < self._began_at + READERS_S
        for number in queries.sessions(self._tables):
            live = self._parts.sessions.find(number)
            if live is None or live.cleaned == self.number:
                continue
            record = queries.session(self._tables, number)
            who = f"session {number:#x} ({record.client if record else 'ended'})"
            remedy = "if that lasts, stop that client, and run `dfs cache clear` there"
            waits.append(f"{who} has not confirmed that its disk cache is empty: {remedy}")
        return "they are being emptied" if waits and is_early else _first(waits)

    # -- masters

    async def _clean_masters(self) -> str:
        tables, ledger = self._tables, self._ledger
        if not self._parts.audit.has_moved(self._last_record):
            return "the audit trail moves its records into files"
        if feed.leftovers(tables, feed.latest(tables).floor, 1):
            await ledger.commit(PruneFeed((), self._shared.limits.reap_batch))
            return "the feed is being pruned"
        if records.cleaning(tables).ready != self.number:
            answers = [at async for at, value in paged(tables, ANSWERS) if quoting_refusal(value)]
            for some in ledger.batches(answers):
                await ledger.commit(DropTraces(answers=some))
            await ledger.commit(PutCleaning(replace(records.cleaning(tables), ready=self.number)))
        members = self._shared.raft.members()
        return _first([await self._clean_master(*member) for member in sorted(members.items())])

    async def _clean_master(self, id: int, address: str) -> str:
        try:
            answer = await converse(self._shared.endpoint, address, partial(_ask, self.number))
        except Failure as failure:
            return f"master {id} does not answer ({failure.message}): start it, or remove it"
        if answer.needs_entries:
            await self._ledger.commit(PutCleaning(records.cleaning(self._tables)))
        for path in answer.left:
            self._left[Place.MASTERS][f"{path} of master {id}"] = None
        return answer.step and f"master {id}: {answer.step}"


async def _ask(number: int, master: Connection) -> MasterCleaning:
    answer: MasterCleaning = (await master.call(CleanMaster(number), timeout_s=ASK_S)).message
    return answer


def _first(waits: list[str]) -> str:
    first, *others = [wait for wait in waits if wait] or [""]
    return f"{first} (and {counted(len(others), 'other')})" if others else first
