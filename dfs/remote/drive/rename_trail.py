"""Follows synced files through the renames that the operating system reports (D8).

A file that is renamed and saved between two scans has neither its name nor its inode any more.
The events say which name it has now. They count only where the inode is not found.
"""

from collections.abc import Callable
from posixpath import basename

from dfs.remote.drive.names import is_scratch_name_of
from dfs.remote.drive.nodes import LOCAL, Place, Spot
from dfs.remote.drive.state import State

FILES_MAX = 10_000


class RenameTrail:
    """`nearest` returns the place of a path, or of the first unknown folder on it."""

    def __init__(self, state: State, nearest: Callable[[bytes], Place]) -> None:
        self._state = state
        self._nearest = nearest
        self._homes: dict[bytes, Spot] = {}  # by its present path: where a file was synced
        self._identities: dict[Spot, tuple[int, int]] = {}  # of the files that have left

    def __bool__(self) -> bool:
        return bool(self._homes)

    def follow(self, old: bytes, new: bytes) -> None:
        """Take one rename. Those that are parts of a save leave the file at its name."""
        old_name, new_name = basename(old), basename(new)
        if is_scratch_name_of(new_name, old_name):
            return
        home = self._homes.pop(old, None)
        if home is None and not is_scratch_name_of(old_name, new_name):
            home = self._leave(old)
        if home is None:
            return
        self._homes[new] = home
        if home == self._spot(new):
            del self._homes[new], self._identities[home]

    def note_saves(self) -> None:
        """After a scan, tell the planner what the files have become. Forget the settled ones."""
        state = self._state
        self._identities = {
            home: identity
            for home, identity in self._identities.items()
            if (synced := state.synced(home)) and synced.local.identity == identity
        }
        self._homes = {path: home for path, home in self._homes.items() if home in self._identities}
        for path, home in self._homes.items():
            node = state.local.get(self._place(path))
            if node and node.birth and not node.key and node.identity != self._identities[home]:
                state.saved_here[self._identities[home]] = node.identity

    def _leave(self, path: bytes) -> Spot | None:
        home = self._spot(path)
        synced = self._state.synced(home)
        if synced is None or home in self._identities or len(self._identities) >= FILES_MAX:
            return None
        self._identities[home] = synced.local.identity
        return home

    def _place(self, path: bytes) -> Place:
        place = self._nearest(path)
        return place if self._state.local.path(place) == path else Place((0, b""))

    def _spot(self, path: bytes) -> Spot:
        folder, name = self._place(path)
        return Spot((self._state.paired[LOCAL].get(folder, 0), name))
