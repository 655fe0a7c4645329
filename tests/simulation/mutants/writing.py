"""More broken clients: what fsync covers, what is committed, what readers see."""

from typing import Any

from chunkserver.disk.store import Store
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.data_versions import Unsynced
from dfs.client.file.dirty import DirtyBuffer
from dfs.client.file.modification import ChangingFile
from dfs.client.file.write_back import WriteBack
from dfs.net.rpc import Pool
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps


async def _nothing(*_: Any, **__: Any) -> None: ...


@mutant("blackout", "reads", "logs", "blocks", seeds=2, faults=("blackout",))
def sync_without_chunks(taps: Taps) -> None:
    """fsync returns when the data is on its replicas, not on their disks."""

    async def sync(self: ChunkWriter, index: int) -> Any:
        return await self._locations.for_read(index)

    taps.replace(ChunkWriter, "sync", sync)
    taps.replace(DirtyBuffer, "mark_syncs", lambda self, covers, most=1: False)


@mutant("blackout", "reads", "logs", "blocks", seeds=2, faults=("blackout",))
def forget_what_is_unsynced(taps: Taps) -> None:
    """fsync covers only what is still on its way."""
    taps.replace(Unsynced, "written", lambda self, location: None)


@mutant("logs", "logs hold", seeds=1, seconds=10.0)
def commit_before_the_data(taps: Taps) -> None:
    """A flush does not wait for what is on its way."""
    taps.replace(WriteBack, "_drain", _nothing)


@mutant("trees", "trees", seeds=1)
def overlook_own_writes(taps: Taps) -> None:
    """Reads do not see what is still on its way from the same client."""
    taps.replace(WriteBack, "overlay", lambda self, start, stop: [])


@mutant("blocks", "chunks.ack", "blocks", seeds=2)
def write_one_run_of_several(taps: Taps) -> None:
    """Of data that scattered writes sent together, the servers write only the first part."""

    def write_parts(original: Any, store: Store, entry: Any, parts: Any, *end: Any) -> Any:
        return original(store, entry, parts[:1], *end)

    taps.around(Store, "write_parts", write_parts)
    taps.around(Store, "write_at_once", write_parts)


@mutant("blocks", "reads")
def lose_the_end_of_a_run(taps: Taps) -> None:
    """The last write that a run has answered does not reach the client's buffers."""
    taps.edit(ChangingFile.write_run, "in pieces:", "in pieces[:-1]:")


@directed("nobody_waits_for_long_when_a_chunkserver_is_lost")
def wait_for_the_dead(taps: Taps) -> None:
    """A server that has fallen silent is waited for as long as one that is slow."""

    def call(original: Any, pool: Pool, *arguments: Any, **options: Any) -> Any:
        return original(pool, *arguments, **{**options, "silence_s": None})

    taps.around(Pool, "call", call)
