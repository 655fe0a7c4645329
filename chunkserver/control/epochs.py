"""Recognizes an old copy of a disk that was put in the place of the disk itself.

In a restored snapshot of a volume or machine, each replica claims to be SETTLED at some version.
That may still be the chunk's version, but later writes are missing. So each data directory has a
number, its epoch (DIR/epoch, see `chunkserver.disk.datadir`). It rises after each start, and every
`epoch_s`. When a new epoch is durable here, the leader is notified, and the masters keep the
highest one (`master.state.chunks.registry`). A directory with a lower epoch than the masters know
is an old copy.

A new directory has its own identity, so it is not an old copy. A directory may be away while its
server is running. Then the masters raise its epoch, so it counts as an old copy later: its replicas
are being replaced on other disks of the server, or on a new one. The same holds for a disk that has
failed, once any of its replicas have been replaced (`master.chunks.disk_epochs`).

    start           replicas that existed before serve neither clients nor other servers (`vouched`)
    registration    the leader names the directories that are old copies. Their replicas become
                    LOST, like after a power loss before any sync, with all blocks in doubt
    next epoch      first the list of these replicas is made durable (DIR/old), then the directory
                    gets an epoch above the one that the masters know. If the server is stopped
                    before that, it begins again
    reports         the leader has these replicas resynced from the chunk's others, and they serve
                    again. Only blocks that differ are copied. If there is no other, it waits

One case is not noticed: the copy was made after the last epoch reported to a leader. Then the
disk was in use for less than `epoch_s` after the copy, or there was no leader meanwhile.
"""

import logging
from collections.abc import Sequence
from functools import partial

import trio

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from dfs.runtime import Env

log = logging.getLogger(__name__)

Epochs = tuple[tuple[str, int], ...]  # (identity of a data directory, its epoch)


class DiskEpochs:
    """The epochs of one server's data directories."""

    def __init__(self, env: Env, store: Store, every_s: float) -> None:
        self._env, self._store, self._every_s = env, store, every_s
        self._old: dict[str, int] = {}  # the old copies -> the epochs that the masters know
        # Epochs written by this process, or chosen for a failed disk.
        self._durable: dict[str, int] = {}
        self._judged = {directory.path: trio.Event() for directory in store.directories}
        # Set when there is an epoch to report; replaced when it is taken.
        self.written = trio.Event()

    def present(self) -> Epochs:
        """The epochs by which the leader recognizes old copies."""
        known = (d for d in self._store.directories if d.identity and not d.is_missing)
        found = [(directory.identity, directory.epoch) for directory in known]
        return tuple((name, max(epoch, self._durable.get(name, 0))) for name, epoch in found)

    async def judged(self, old: Epochs, directories: Sequence[DataDir] | None = None) -> None:
        """Take the leader's list of old copies among these directories. The others may serve."""
        for directory in self._store.directories if directories is None else directories:
            known = dict(old).get(directory.identity, 0)
            if known and directory.identity not in self._old:
                text = "%s: %s is an old copy, or was away (epoch %d of %d): its %d replicas"
                text += " serve again once they are compared with the others of their chunks"
                numbers = directory.epoch, known, directory.replicas
                log.error(text, self._env.name, directory.path, *numbers)
                await self._store.distrust(directory)
                self._old[directory.identity] = known
            directory.vouched = True
            self._judged[directory.path].set()
        if self._durable:
            self.written.set()  # the last leader may not have received them

    async def run(self) -> None:
        """Raise the epochs regularly.

        Each disk has its own task, so one that hangs delays no other.
        """
        async with trio.open_nursery() as nursery:
            for directory in self._store.directories:
                nursery.start_soon(self._count, directory)

    async def _count(self, directory: DataDir) -> None:
        await self._judged[directory.path].wait()
        while identity := directory.identity:
            epoch = max(directory.epoch, self._old.get(identity, 0)) + 1
            if directory.writable and not directory.health.is_hung:
                epoch = max(epoch, self._durable.get(identity, 0) + 1)
                work = partial(directory.begin_epoch, epoch, self._store.still_old(directory))
                try:
                    await self._env.run_blocking(work, directory.path)
                except OSError as error:
                    text = "%s: no new epoch of %s: %s"
                    log.warning(text, self._env.name, directory.path, error)
                    directory.failure(error)  # this notices a failed disk even if it is idle
                else:
                    self._old.pop(identity, None)
                    self._durable[identity] = max(epoch, self._durable.get(identity, 0))
                    self.written.set()
            # Its file cannot be written; if it works again later, it is an old copy.
            elif directory.is_behind:
                self._durable[identity] = max(epoch, self._durable.get(identity, 0))
                self.written.set()
            await self._env.clock.sleep(self._every_s)

    def outdate_hung(self) -> None:
        """Make a hung disk an old copy until its next epoch, if other disks replace its replicas.

        One number is skipped, since the write of that epoch may be what hangs.
        """
        for directory in self._store.directories:
            if directory.health.is_hung and directory.is_behind:
                directory.is_behind, name = False, directory.identity
                last = max(directory.epoch, self._old.get(name, 0), self._durable.get(name, 0))
                self._durable[name] = last + 2
                self.written.set()

    def take_written(self) -> Epochs:
        """All epochs that may be reported to the leader."""
        self.written = trio.Event()
        return tuple(self._durable.items())
