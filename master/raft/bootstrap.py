"""Bootstraps a new cluster of masters.

The configured master with the lowest id founds the cluster. It does so once all configured masters
have shown that their disks are empty. So there is only one list of founding members, with the
nonces of their disks. The others take it from the first hello that has it. Such a hello goes
over every link to an empty master, also if its connection was opened before the founding.

A disk that lost its contents cannot found a second cluster. Its master learns from the others that
there is a cluster, or hears nothing and waits.
"""

from __future__ import annotations

from collections.abc import Mapping

from master.raft import formats
from master.raft.formats import Member


class Bootstrap:
    """What this master knows of the others' disks before there is a cluster."""

    def __init__(self, me: int, configured: Mapping[int, str]) -> None:
        self._me, self._configured = me, configured
        self._nonces: dict[int, bytes] = {}

    def empty_disk(self, id: int, nonce: bytes) -> None:
        """That master is running and has an empty disk."""
        self._nonces[id] = nonce

    def lost(self, id: int) -> None:
        """The link to that master has ended."""
        self._nonces.pop(id, None)

    def decided(self) -> bytes | None:
        """Return the encoded founding members if this master has to found the cluster now."""
        if self._me != min(self._configured, default=0):
            return None
        if any(id not in self._nonces for id in self._configured):
            return None
        configured = sorted(self._configured.items())
        return formats.pack_founding([Member(id, a, self._nonces[id]) for id, a in configured])
