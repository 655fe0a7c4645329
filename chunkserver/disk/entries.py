"""The entry of a replica in a server's index, and work on the files of several entries at once.

An entry outlives the open file, so it keeps what the header on the disk may not say yet. Only the
`Store`, its `Syncs` and its `OpenReplicas` change entries.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.replica import Replica
from dfs.errors import Failure
from dfs.messages.chunks import ReplicaState
from dfs.net.rpc.calls import copy_of
from dfs.rules.chunk.key_errors import key_problem

TOGETHER = 16  # replicas in one piece of work; more could make a slow disk seem stalled


@dataclass(slots=True)
class ReplicaEntry:
    """One replica: its properties, and the open file if there is one."""

    handle: int
    directory: DataDir
    version: int
    generation: int
    length_bytes: int
    state: ReplicaState
    replica: Replica | None = None
    recovered: bool = False  # whether this process has created it, or recovered it after a stop
    damaged: int = 0  # bitmap of its known damaged blocks
    doubtful: int = 0  # bitmap of the blocks that are in doubt after a stop
    # It is from an old copy of the disk, and was not opened since that is known.
    distrusted: bool = False
    unsynced_bytes: int = 0  # written by clients since its last sync began (`background_sync`)
    contradicts_index: bool = False  # its last opening has found another header than the index had
    missing_key: Failure | None = None  # if its last opening has failed for lack of its key

    @property
    def is_lost(self) -> bool:
        return self.state is ReplicaState.LOST

    @property
    def is_from_index(self) -> bool:
        """Whether its properties are from the disk's index, and its header was not read yet."""
        return not self.recovered and self.handle in self.directory.index

    def describes(self, replica: Replica) -> bool:
        """Whether a file that was just opened is what this entry has promised."""
        found = replica.version, replica.generation, replica.length_bytes
        is_same = found == (self.version, self.generation, self.length_bytes)
        return is_same and replica.state is ReplicaState.SETTLED

    def open(self) -> Replica:
        try:
            replica = self.directory.open(self.handle, known=self.state if self.recovered else None)
        except Failure as failure:
            self.missing_key = copy_of(failure) if key_problem(failure) else None
            raise
        self.missing_key = None
        self.contradicts_index = self.is_from_index and not self.describes(replica)
        try:
            replica.blocks.remember_damage(replica.blocks.missing())
            if self.contradicts_index and self.directory.writable:
                self.directory.index.erase(self.handle)
        except OSError:
            replica.close()
            raise
        return replica

    def remove(self) -> None:
        self.directory.remove(self.handle)


async def together[T](
    entries: Sequence[ReplicaEntry],
    work: Callable[[ReplicaEntry], T],
    on_done: Callable[[ReplicaEntry, T], None],
) -> None:
    """Work on several replicas in one thread for each disk, and skip those for which it fails.

    Passing work to a thread takes longer than opening or deleting a small file.
    """

    def attempt(some: list[ReplicaEntry]) -> list[tuple[ReplicaEntry, T]]:
        done = []
        for entry in some:
            try:
                done.append((entry, work(entry)))
            except OSError as error:  # a failed sync would not fail again
                entry.directory.failure(error)
            except Failure:
                continue
        return done

    async def on_disk(directory: DataDir) -> None:
        some = [entry for entry in entries if entry.directory is directory]
        some.sort(key=lambda entry: entry.handle)  # files that were made together lie together
        for entry, result in await directory.lane.run(partial(attempt, some), waits=True):
            on_done(entry, result)

    involved = dict.fromkeys(entry.directory for entry in entries)
    directories = [directory for directory in involved if not directory.health.is_stuck]
    if len(directories) == 1:
        await on_disk(directories[0])
    elif directories:
        async with trio.open_nursery() as nursery:
            for directory in directories:
                nursery.start_soon(on_disk, directory)
