"""Watches the free space on the leader's disk, and decides what is refused when it runs out.

A master that cannot write its log exits. All masters store the same, so names that fill one disk
fill all. To prevent that, the bytes of small files go to chunkservers when space runs low. Later,
operations that make the state larger are refused (ENOSPC). The reserve that is left then serves for
operations that free space.

The space of deleted rows counts as free, although the state's file does not become shorter.
"""

from master.shared import Shared
from master.state import queries


class DiskSpace:
    """The space on the leader's disk, as of now."""

    def __init__(self, shared: Shared) -> None:
        self._env, self._data_dir = shared.env, shared.config.data_dir
        self._store, self._limits = shared.store, shared.limits

    def has_for_contents(self) -> bool:
        """Whether the masters store the bytes of more small files.

        Otherwise these go to chunkservers.
        """
        if queries.contents_bytes(self._store) >= self._limits.contents_bytes:
            return False
        return self._has(self._limits.contents_reserve_bytes)

    def has_for_names(self, margin: float = 1.0) -> bool:
        """Whether there is space for more names and attributes, beyond so many reserves."""
        return self._has(int(margin * self._limits.names_reserve_bytes))

    def _has(self, reserve_bytes: int) -> bool:
        free_bytes = min(self._free_on_disk(), self._store.left_bytes())
        return free_bytes > reserve_bytes or free_bytes + self._store.spare_bytes() > reserve_bytes

    def _free_on_disk(self) -> int:
        """A guess would either admit too much or delete history. So another master takes over."""
        try:
            return self._env.disk.space(self._data_dir).free_bytes
        except OSError as error:
            self._env.fatal(
                f"the free space of {self._data_dir} cannot be measured: {error}; "
                "see to its disk and start this master again"
            )
