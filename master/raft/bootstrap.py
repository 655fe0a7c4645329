"""Bootstraps a new cluster of masters.

The configured master with the lowest id founds the cluster. It does so once all configured masters
have shown that their disks are empty. So there is only one list of founding members, with the
nonces of their disks. The others take it from the first hello that has it. Such a hello goes
over every link to an empty master, also if its connection was opened before the founding.

A disk that lost its contents cannot found a second cluster. Its master learns from the others that
there is a cluster, or hears nothing and waits.
"""

import logging
from collections.abc import Callable, Mapping

from dfs.runtime import Env
from master.raft import formats, membership
from master.raft.formats import Member, Message
from master.state.volumes import shards
from master.store import META, Store

log = logging.getLogger(__name__)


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


class FirstStart(Bootstrap):
    """Puts the founding members into an empty store, and then calls `on_founded` once."""

    def __init__(
        self,
        env: Env,
        me: int,
        configured: Mapping[int, str],
        store: Store,
        on_founded: Callable[[], None],
        shard: int = 0,
    ) -> None:
        super().__init__(me, configured)
        self._env = env
        self._store = store
        self._on_founded = on_founded
        self._shard = shard

    def begin(self) -> None:
        """Count this master's own disk as empty. A single master founds its cluster now."""
        log.info("%s: empty disk, looking for the other masters", self._env.name)
        self.empty_disk(self._me, self._store.get(META, b"nonce") or b"")
        self.found_if_complete()

    def greeted(self, peer: int, hello: Message) -> None:
        """Join the peer's cluster if it has one. Only for a master that has none yet."""
        if hello["founding"]:
            self._take(hello["founding"], lineage=hello["lineage"])
        else:
            self.empty_disk(peer, hello["nonce"])

    def found_if_complete(self) -> None:
        """Found the cluster if that is due. Only for a master that has none yet."""
        members = self.decided()
        if members is not None:
            log.info("%s: founds a cluster of masters %s", self._env.name, sorted(self._configured))
            self._take(members, lineage=0)

    def _take(self, members: bytes, *, lineage: int) -> None:
        membership.found(self._store, members)
        shards.begin(self._store, self._shard)  # the handshake has shown that all are of this one
        membership.take_lineage(self._store, lineage)
        self._on_founded()
