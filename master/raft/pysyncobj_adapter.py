"""Adapts pysyncobj: replaces its module globals, so that it uses no file, socket or thread.

pysyncobj 0.3.17 keeps a clock and a random source in the globals of `pysyncobj.syncobj`, opens its
own journal and poller, and writes dumps through a serializer that forks. Here the clock and the
random source are those of the running node (`dfs.runtime.current`), since several nodes may share a
process. The caller provides the journal, the poller does nothing, and the serializer only says
whether a snapshot can be fetched. Importing this module replaces the globals for the whole process.
The module has no state of its own.
"""

from collections.abc import Callable

from pysyncobj import syncobj
from pysyncobj.config import SERIALIZER_STATE
from pysyncobj.node import Node

from dfs.runtime.current import current_env


class NumberedNode(int, Node):  # type: ignore[misc]  # pysyncobj has no annotations
    """A master, for pysyncobj. Its hash is its number, so sets have the same order everywhere.

    It is an `int` because a commit hashes and compares nodes dozens of times.
    """

    def __init__(self, id: int) -> None:
        pass

    id = property(int)

    def __str__(self) -> str:
        return str(self.id)


class SnapshotStub:
    """Replaces pysyncobj's Serializer. Snapshots are not sent through pysyncobj.

    `available` says whether a follower may be asked to fetch one. There is no dump to load, to send
    in chunks or to rename (H4, H5, H13, H14), so the other methods are never called.
    """

    def __init__(self, available: Callable[[], bool]) -> None:
        self._available = available

    def checkSerializing(self) -> tuple[int, None]:
        return SERIALIZER_STATE.NOT_SERIALIZING, None

    def getTransmissionData(self, node: NumberedNode) -> tuple[bytes, bool, bool] | None:
        """Return (data, is first, is last), or None while there is nothing to send."""
        return (b"", True, True) if self._available() else None

    def cancelTransmisstion(self, node: NumberedNode) -> None:
        pass


class _NoPoller:
    """Does nothing: pysyncobj has no sockets here."""

    def subscribe(self, *args: object) -> None:
        pass

    def unsubscribe(self, *args: object) -> None:
        pass

    def poll(self, timeout: float) -> None:
        pass


class _NodeRandom:
    """The functions of the `random` module that pysyncobj calls."""

    @staticmethod
    def random() -> float:
        return current_env.get().random.random()


def _node_monotonic() -> float:
    return current_env.get().clock.monotonic()


syncobj.createJournal = lambda journal: journal
syncobj.createPoller = lambda kind: _NoPoller()
syncobj.monotonicTime = _node_monotonic
syncobj.random = _NodeRandom()
