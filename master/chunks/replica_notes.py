"""Tracks the replicas that are stale, damaged or missing, in one note each.

A replica without a note counts as good: in sync, and at its chunk's version. The notes are about
the others, as servers have reported them or resync has found them. This module also tracks which
servers are getting a copy. All this is in the leader's memory. A new leader learns it from full
reports. There are as many notes as bad replicas.
"""

from dataclasses import dataclass

from dfs.messages.chunks import ReplicaState


@dataclass(frozen=True, slots=True)
class Note:
    """A replica that is not in order. Version 0: it does not exist, or its disk has failed."""

    version: int
    state: int = ReplicaState.SETTLED
    damaged: bool = False
    length_bytes: int = 0  # as reported; for a LOST replica, what it still has
    old: bool = False  # it is on an old copy of its disk
    disk_failed: bool = False  # the reason for version 0
    readable: bool = False  # the disk may still serve reads
    may_return: bool = False  # the disk only hangs, and the replica has all acknowledged data

    @property
    def is_no_copy(self) -> bool:
        """Whether this replica does not count as a copy of the chunk."""
        return self.version == 0 or self.state == ReplicaState.JOINING


MISSING = Note(0)


class ReplicaNotes:
    """The notes, by chunk and by server."""

    def __init__(self) -> None:
        self._by_chunk: dict[int, dict[int, Note]] = {}
        self._by_server: dict[int, dict[int, None]] = {}
        # (server, handle) -> number of copies in progress
        self._copying: dict[tuple[int, int], int] = {}

    def of(self, handle: int) -> dict[int, Note]:
        """Server -> note, for the replicas of one chunk."""
        return self._by_chunk.get(handle, {})

    def chunks(self) -> list[int]:
        """The chunks that have notes."""
        return list(self._by_chunk)

    def put(self, handle: int, server: int, note: Note) -> None:
        self._by_chunk.setdefault(handle, {})[server] = note
        self._by_server.setdefault(server, {})[handle] = None

    def drop(self, handle: int, server: int) -> None:
        """Remove the note: the replica is good, or no longer matters."""
        notes = self._by_chunk.get(handle)
        if notes is None or notes.pop(server, None) is None:
            return
        if not notes:
            del self._by_chunk[handle]
        del self._by_server[server][handle]

    def drop_chunk(self, handle: int) -> None:
        for server in list(self.of(handle)):
            self.drop(handle, server)

    def on(self, server: int) -> tuple[int, ...]:
        """The chunks whose replica on that server has a note."""
        return tuple(self._by_server.get(server, ()))

    def drop_server(self, server: int) -> None:
        """Remove the notes of a server that is about to report again."""
        for handle in self.on(server):
            self.drop(handle, server)

    # -- copies in progress

    def begin_copy(self, server: int, handle: int) -> None:
        """Note that the server gets a copy, and is not a member of the chunk's set yet."""
        self._copying[server, handle] = self._copying.get((server, handle), 0) + 1

    def end_copy(self, server: int, handle: int) -> None:
        count = self._copying.pop((server, handle), 0) - 1
        if count > 0:
            self._copying[server, handle] = count

    def is_copying(self, server: int, handle: int) -> bool:
        """Whether the chunk is being copied to the server.

        Then its replica there must not be deleted.
        """
        return (server, handle) in self._copying
