"""Keeps a team's files from the device's other users by their folder's mode, not their own (D11).

Programs pass a file's mode on to its copies, and a private mode makes an upload private. So what a
whole team may read has the usual local mode, and the folder in which the team's files begin is
closed before anything is put there. Earlier releases made each file private; those are opened.
While such a folder cannot be closed, the team's files stay private.
"""

import stat
from collections.abc import Iterable
from contextlib import closing, suppress

from msgspec.structs import replace

from dfs.remote.drive.nodes import LOCAL, REMOTE, TOP, Place, Remote
from dfs.remote.drive.scanner import Scanner
from dfs.remote.drive.seams import Folder, Name
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import Download, MakeFolder, Merge, Step


def for_local_mode(state: State, remote: Remote) -> Remote:
    """Return the node from which a new local copy takes its mode."""
    return replace(remote, is_of_team=False) if state.exposed_pairs else remote


class TeamModes:
    """Modes change only where the system can do that."""

    def __init__(self, state: State, folder: Folder, scanner: Scanner) -> None:
        self._state = state
        self._folder = folder
        self._scanner = scanner

    def prepare(self, due: Iterable[Step]) -> None:
        """Close the folders above what these steps will download."""
        self._close_above(step.at.pair for step in due if self._brings_team_file(step))

    def follow(self) -> None:
        """Open what has become a team's."""
        state = self._state
        places, state.newly_of_team = state.newly_of_team, {}
        self._close_above(state.paired[LOCAL].get(folder, 0) for folder, _ in places)
        for place in () if state.exposed_pairs else places:
            with suppress(OSError):
                self._open(place)

    def _brings_team_file(self, step: Step) -> bool:
        if isinstance(step, MakeFolder) and step.side == LOCAL:
            return self._state.remote.folders[step.other].is_of_team
        return isinstance(step, Download | Merge) and step.remote.is_of_team

    def _close_above(self, pairs: Iterable[int]) -> None:
        state = self._state
        starts = dict.fromkeys(map(self._start_of_team, dict.fromkeys(pairs)))
        others = [key for key in state.exposed_pairs if key in state.pairs and key not in starts]
        state.exposed_pairs = others + [key for key in starts if not self._close(key)]

    def _close(self, pair: int) -> bool:
        itself = Name(self._state.directory(self._state.pairs[pair].keys[LOCAL]), b".")
        with suppress(OSError), closing(self._folder.open(itself)) as directory:
            if (mode := directory.stat().mode) & 0o077:
                directory.set(None, mode & 0o7700)
            return True
        return False

    def _start_of_team(self, pair: int) -> int:
        """Return the nearest pair, from this one upwards, that its own folder does not protect."""
        state, tree = self._state, self._state.remote
        for key in tree.above(state.pairs[pair].keys[REMOTE]) if pair in state.pairs else ():
            if key in tree.folders and not tree.folders[key].is_of_team:
                return int(state.paired[REMOTE].get(key, TOP))
        return TOP

    def _open(self, place: Place) -> None:
        with closing(self._folder.open(self._state.name(place))) as file:
            found, node = file.stat(), self._state.local.get(place)
            if node is None or not node.may_be(found) or found.mode & 0o077:
                return
            if node.key or found.links == 1:  # another name may be outside of the closed folder
                self._scanner.doubt(place)
                file.set(None, found.mode | stat.S_IRGRP | (0o110 if node.key else 0))
