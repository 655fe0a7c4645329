"""Applies `layouts` to the live chunkservers: where a body is, may go, and who can work on it.

Tiers, keys and buckets are known from the servers' heartbeats alone. A class with a tier uses only
servers of that tier. Any other prefers the servers without one.

A new body gets its full redundancy or no place at all, so an outage never lowers the safety of data
that is packed meanwhile.
"""

import errno
from collections import Counter
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from dfs.admin.formatting import counted
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.classes import StorageClass
from dfs.messages.metadata import Replica
from dfs.messages.packs import Body, Place
from master.chunks import placement
from master.chunks.servers import STALLED_S, UNGROUPED_MAX, Chunkservers, LiveServer, by_machine
from master.packs import layouts
from master.packs.layouts import Form
from master.packs.readability import Storages, has_key
from master.shared import Shared
from master.state import queries
from master.state.packs import pack_rows, unreadable_packs

FILE_BYTES = 128 << 10  # that a server needs for a body besides its bytes


class Placing:
    """The servers as packs see them."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._chunkservers = chunkservers

    # -- existing bodies

    def place_of(self, body: Body) -> Place:
        return Place(body, tuple(map(self.replicas, pack_rows.servers_of(self._tables, body))))

    def replicas(self, servers: Sequence[int]) -> tuple[Replica, ...]:
        entries = ((server, queries.server_entry(self._tables, server)) for server in servers)
        return tuple(Replica(server, entry[0]) for server, entry in entries if entry)

    def is_whole(self, number: int) -> bool:
        """Whether the pack exists, with all its copies or pieces in order and on live servers."""
        pack, known = pack_rows.find(self._tables, number), self._chunkservers
        if pack is None or unreadable_packs.find(self._tables, pack.body):
            return False
        if pack.body.bucket:
            return any(not live.bucket_problem(pack.body.bucket) for live in self.ready())
        for handle in pack.body.handles:
            part = queries.chunk_by_handle(self._tables, handle)
            if part is None or part.redundancy.lacks(len(part.servers)) or known.notes.of(handle):
                return False
            holders = map(known.connected, part.servers)
            if not all(live and live.has_reported(handle) for live in holders):
                return False
        return True

    def is_misformed(self, body: Body, one: StorageClass, form: Form | None) -> bool:
        """Whether the body is not where its class wants it, or not in that form."""
        if body.bucket or one.bucket:
            return body.bucket != one.bucket
        parts = [queries.chunk_by_handle(self._tables, handle) for handle in body.handles]
        holders = (self._chunkservers.find(s) for part in parts if part for s in part.servers)
        if one.tier and any(live and live.storage.tier != one.tier for live in holders):
            return True
        copies = parts[0].redundancy.copies if parts[0] else 0
        return form is not None and ((body.k, body.m) != form[:2] or copies < form.copies)

    # -- new bodies

    def ready(self) -> list[LiveServer]:
        """The servers that can get orders."""
        known = self._chunkservers
        return [live for live in known.alive() if known.ready(live.id)]

    def members(self, one: StorageClass) -> list[LiveServer]:
        """The servers that get the packs of a class."""
        spared = self._chunkservers.spared()
        takers = [live for live in self.ready() if live.id not in spared]
        found = [live for live in takers if live.storage.tier == one.tier]
        zones = _zones(found)
        is_enough = layouts.fits(self._form(one, zones, CHUNK_BYTES), zones)
        return found if one.tier or is_enough else takers

    def form(self, one: StorageClass, length_bytes: int = CHUNK_BYTES) -> Form:
        return self._form(one, _zones(self.members(one)), length_bytes)

    def _form(self, one: StorageClass, zones: Sequence[str], length_bytes: int) -> Form:
        is_small = length_bytes < self._limits.coded_pack_bytes
        return layouts.form_for(one, zones, self.copies(), is_small=is_small)

    def copies(self) -> int:
        """How many a replicated body gets, whichever servers are away.

        Too few machines for a write are too few for a pack: their names may be a mistake.
        """
        least = min(self._limits.min_replicas, len(queries.servers(self._tables)))
        machines = self._chunkservers.machines.registered()
        return min(self._limits.chunk_replicas, max(1, least, machines))

    def must_carry(self, one: StorageClass) -> None:
        """Raise Failure UNAVAILABLE unless there are enough servers for the class's packs."""
        form, zones = self.form(one), _zones(self.members(one))
        if not one.bucket and not layouts.fits(form, zones):
            tier = f" of tier {one.tier}" if one.tier else ""
            spread = f", at most {form.m} of them in one zone" if form.m else ""
            what = "machine" if len(zones) < len(self.members(one)) else "chunkserver"
            text = f"class {one.name} needs {counted(form.servers, what)}{tier} for {form}{spread}"
            text += f"; it has {len(zones)} in {counted(len(set(zones)), 'zone')}"
            raise Failure(Code.UNAVAILABLE, text)

    def choose(self, one: StorageClass, length_bytes: int) -> tuple[Form, tuple[int, ...]]:
        """Return form and servers of a new body. Raises Failure UNAVAILABLE, or DISK if full."""
        self.must_carry(one)
        form = self.form(one, length_bytes)
        members, size = self.members(one), -(-length_bytes // form.k)
        chosen = layouts.spread(self.ranked(members, size), form.servers, form.per_zone)
        if not form.m and len(members) > UNGROUPED_MAX:  # as for chunks, to keep replica sets few
            fast = [live for live in members if not live.is_slow]
            group = self._chunkservers.group(fast, form.servers, len(members))
            apart = layouts.spread(self.ranked(group, size), form.servers, 1)
            chosen = apart if len(apart) == form.servers else chosen
        if len(chosen) < form.servers:
            text = f"too few chunkservers have space for a pack of class {one.name} ({form})"
            raise Failure(Code.DISK, text, errno=errno.ENOSPC)
        for server in chosen:
            self._chunkservers.registered(server).recent += 1
        return form, chosen

    def ranked(self, servers: Sequence[LiveServer], size_bytes: int) -> list[placement.Candidate]:
        """Return those that have space for a body or piece, the best first."""
        found = [
            placement.Candidate(
                live.id,
                live.zone,
                live.pack_free_bytes,
                live.recent,
                live.is_slow,
                machine=live.machine,
            )
            for live in servers
            if live.pack_free_bytes >= size_bytes + FILE_BYTES and live.stalled_s < STALLED_S
        ]
        scores = {one: placement.score(one, self._env.random.random()) for one in found}
        return sorted(found, key=lambda one: (one.is_slow, -scores[one]))

    # -- who works

    def lacking_key(self, one: StorageClass) -> list[int]:
        """Return the live servers that do not have the class's key."""
        return [live.id for live in self.ready() if not has_key(live.storage, one)]

    def storages(self) -> Storages:
        """Return the keys and buckets of the live servers."""
        alive = self._chunkservers.alive()
        return {live.id: replace(live.storage, failed_packs=()) for live in alive if live.setup}

    def workers(self, buckets: Collection[str], load: Counter[int]) -> list[int]:
        """Return the servers that can use these buckets: the least busy first, slow ones last.

        Raises Failure.
        """
        ready = [live for live in self.ready() if live.stalled_s < STALLED_S]
        problems = {
            live.id: next(filter(None, map(live.bucket_problem, buckets)), "") for live in ready
        }
        able = self._env.random.shuffled([id for id, problem in problems.items() if not problem])
        if not able:
            why = next(iter(problems.values()), "no chunkserver is ready")
            raise Failure(Code.UNAVAILABLE, why)
        return sorted(able, key=lambda server: (self.is_slow(server), load[server]))

    def is_slow(self, server: int) -> bool:
        return self._chunkservers.registered(server).is_slow


def _zones(servers: Sequence[LiveServer]) -> list[str]:
    """The zone of each of their machines."""
    return [first.zone for first, *_ in by_machine(servers)]
