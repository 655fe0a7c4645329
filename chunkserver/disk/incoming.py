"""Copies of replicas that are being moved to this disk from another one of the same server.

    DIR/arriving/HANDLE   a replica's file (see `format`) that is not in DIR/replicas yet

The state in its header shows its progress. It is JOINING while it is written. It becomes SETTLED
when it equals the replica and is durable (`Replica.take_over`). From then on nothing changes the
replica. The old file is deleted next, durably, and then the copy is renamed into DIR/replicas.

So a starting server finds one of these cases (`take_in`):
  - there is a replica of that version on a disk: the old file was not deleted, the copy is dropped;
  - there is none, and the copy is not JOINING: the copy is the replica, and is renamed;
  - the copy cannot be read: it goes into the quarantine;
  - otherwise the replica was deleted for another reason, and the copy is dropped.
Never are there two files in DIR/replicas, of which a later stop could make the wrong one look
better.

`group_commit` and `header_index` keep files in the same directory. All functions block.
"""

import logging
from collections.abc import Callable
from contextlib import closing
from functools import partial

from chunkserver.disk import sectors
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.format import DATA_OFFSET, Header, new_header
from chunkserver.disk.header_index import INDEX_NAME
from chunkserver.disk.replica import Replica
from dfs.messages.chunks import ReplicaState
from dfs.runtime import Env, File

log = logging.getLogger(__name__)

_SEEKS_TO_ADMIT = 5  # a read, and two syncs with the journal


class IncomingReplicas:
    """The arriving replicas of one data directory."""

    def __init__(self, env: Env, directory: DataDir) -> None:
        self._env, self._directory = env, directory
        self._path = f"{directory.path}/arriving"

    def path(self, handle: int) -> str:
        return f"{self._path}/{handle:016x}"

    def begin(self, handle: int, version: int, generation: int, key_digest: bytes) -> Replica:
        """Create an empty copy. Raises OSError, or Failure without its key."""
        header = new_header(handle, version, generation, ReplicaState.JOINING, key_digest)
        copy = self._directory.begin_replica(header, partial(self._open_new, handle))
        try:
            copy.write_header()
            self._env.disk.sync_directory(self._path)
        except OSError:
            copy.close()
            raise
        return copy

    def _open_new(self, handle: int) -> File:
        self._directory.take(DATA_OFFSET)
        self._directory.free_space_for_name(handle)
        self._env.disk.make_directory(self._path)
        path = self.path(handle)
        if self._env.disk.exists(path):
            self._env.disk.unlink(path)
        return self._env.disk.open(path, write=True, create=True)

    def admit(self, handle: int) -> None:
        """Rename the copy into DIR/replicas. Durable. Raises OSError."""
        self._directory.receive(self.path(handle), handle)

    def drop(self, handle: int) -> None:
        """Delete a copy. Durable, so that it is never taken for the replica. Raises OSError."""
        if self._env.disk.exists(self.path(handle)):
            self._env.disk.unlink(self.path(handle))
            self._env.disk.sync_directory(self._path)

    def take_in(self, version_of: Callable[[int], int | None]) -> list[Header]:
        """After a stop, finish each move or undo it. Returns the headers of the new replicas.

        `version_of` returns the version of the replica on any disk, or None if there is none.
        """
        found: list[Header] = []
        is_usable = self._directory.writable or self._directory.scan_hangs
        try:
            if not is_usable or not self._env.disk.exists(self._path):
                return found
            listed = self._env.disk.list_directory(self._path)
            names = [name for name in listed if name != INDEX_NAME]
            for name in names:
                self._directory.scan_steps += _SEEKS_TO_ADMIT
                header = self._directory.scan_file(f"{self._path}/{name}", name, {})
                if header is None or not _counts(header, version_of(header.handle)):
                    self._discard(name)
                    continue
                self._directory.free_space_for_name(header.handle)
                with closing(self._env.disk.open(f"{self._path}/{name}", write=True)) as file:
                    sectors.datasync(file)  # a group commit may have been killed before its sync
                self.admit(header.handle)
                found.append(header)
                log.info("%s: replica %x has moved to %s", *self._about(header.handle))
            if names:  # otherwise the scan's sync is enough (`HeaderIndex.load`)
                self._env.disk.sync_directory(self._path)
        except OSError as error:
            self._directory.failure(error)
        return found

    def _discard(self, name: str) -> None:
        """A copy that cannot be read may be all that is left of its replica, so it is set aside."""
        path = f"{self._path}/{name}"
        for handle in self._directory.unreadable:
            if self.path(handle) == path:
                self._directory.quarantine.add_replica(path, handle, "it cannot be read")
                return
        self._env.disk.unlink(path)

    def _about(self, handle: int) -> tuple[str, int, str]:
        return self._env.name, handle, self._directory.path


def _counts(copy: Header, version: int | None) -> bool:
    """Whether the copy is the replica; `version` is that of the newest file in DIR/replicas."""
    is_newer = version is None or version < copy.version
    return copy.state is not ReplicaState.JOINING and is_newer
