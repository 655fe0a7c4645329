"""Broken snapshots: the pause of writers, frozen chunks, and the records of the past."""

from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from dfs.client.chunks.preallocation import ChunkPreallocator
from dfs.client.file.data_cache import KnownFile
from dfs.client.rows.writes import Writes
from dfs.client.snapshot_pause import Pause
from dfs.errors import Failure
from dfs.rules.namespace.tables import EXTENTS
from dfs.tasks.parallel import for_each
from master.clients.requests import Clients
from master.history.snapshots.taking import Taking
from master.state.chunks import chunkmap
from master.state.snapshots import Catalog
from master.state.snapshots.past import Past
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps

BEHIND = {"sync": False, "small_files": False}
WAITED_FOR = ("pause_client_in_snapshot",)


async def _nothing(*_: Any, **__: Any) -> None: ...


@mutant("snapshots", "snapshots", "files hold", seeds=4, faults=("slow_client",), knobs=BEHIND)
def snapshot_without_a_pause(taps: Taps) -> None:
    """Clients hand over what they have for a snapshot, and go on writing."""

    async def answer(original: Any, pause: Any, message: Any) -> Any:
        return await original(pause, replace(message, pauses=False))

    taps.replace(Writes, "hold", lambda self, holds: None)
    taps.around(Pause, "_answer", answer)


@mutant("snapshots", "snapshots", seeds=1, knobs=BEHIND)
def resume_with_old_locations(taps: Taps) -> None:
    """After a snapshot clients write to the chunks whose locations they know."""
    taps.replace(KnownFile, "invalidate_chunks", lambda self: None)


@mutant("snapshots", "snapshots", "files hold", seeds=2, knobs=BEHIND)
def keep_frozen_places(taps: Taps) -> None:
    """After a snapshot clients make chunks at the places that they had reserved before."""
    taps.replace(ChunkPreallocator, "invalidate", lambda self: None)


@mutant("snapshots", "snapshots", "files hold", seeds=4, faults=WAITED_FOR, knobs=BEHIND)
def let_late_sessions_write(taps: Taps) -> None:
    """A session that begins during the pause is neither asked nor told to pause."""

    async def pause_all(self: Taking, left: dict[int, None]) -> None:
        left.update(dict.fromkeys(self._leases.holders.sessions()))
        asked.update(left)
        await for_each(left, partial(self._ask_or_end, left, pauses=True))
        await self._until(self._ends_are_known)

    async def register(original: Any, clients: Clients, request: Any) -> Any:
        answer = await original(clients, request)
        return answer if request.message.session in asked else replace(answer, paused=False)

    asked: dict[int, None] = {}
    taps.replace(Taking, "_pause_all", pause_all)
    taps.around(Clients, "_register_opens", register)


@mutant("snapshots", "snapshots.durable", seeds=1, knobs=BEHIND)
def show_before_the_sync(taps: Taps) -> None:
    """A snapshot is shown although no chunkserver has synced its data."""
    taps.replace(Taking, "_sync", _nothing)


@mutant("snapshots", "snapshots.durable", seeds=4, faults=("kill_chunkserver_in_snapshot",))
def overlook_restarts_in_a_snapshot(taps: Taps) -> None:
    """A chunkserver that ends while a snapshot is taken counts as one that has synced."""

    async def sync(original: Any, *arguments: Any) -> None:
        with suppress(Failure):
            await original(*arguments)

    taps.around(Taking, "_sync", sync)
    taps.replace(Taking, "_restarted", lambda self, servers: [])


@mutant("snapshots", "snapshots", "no error", seeds=1)
def record_no_past(taps: Taps) -> None:
    """Rows change, and their old values are not kept for snapshots."""
    taps.replace(Past, "follow", lambda self, changes: None)


@mutant("snapshots", "snapshots stay", "no error", seeds=4)
def sweep_all_of_a_snapshot(taps: Taps) -> None:
    """The records of a removed snapshot all go, also those that older snapshots read."""
    taps.replace(Past, "_next_holder", lambda self, old, older: 0)


@mutant("snapshots", "no error", "snapshots", seeds=1, knobs=BEHIND)
def count_no_references_of_the_past(taps: Taps) -> None:
    """A chunk goes with its last extent in the present, although a snapshot has it."""

    def count(original: Any, self: Past, table: str, *arguments: Any) -> None:
        if table != EXTENTS:
            original(self, table, *arguments)

    taps.around(Past, "_count", count)


@mutant("snapshots", "snapshots", seeds=1, knobs=BEHIND)
def freeze_no_chunks(taps: Taps) -> None:
    """The chunk map ignores the frontier, so writers change the chunks of snapshots in place."""
    unfrozen = SimpleNamespace(catalog=lambda tables: Catalog())
    taps.replace(chunkmap, "snapshots", unfrozen)
