"""Finds the synced file of which a new one is a copy, and how private the new one has to be (D11).

Only the same folder is searched. A copy from elsewhere is protected by its local mode.
"""

from posixpath import splitext

from dfs.remote.drive import reading
from dfs.remote.drive.names import is_scratch_name_of, without_conflict_mark
from dfs.remote.drive.nodes import REMOTE, Place, stricter
from dfs.remote.drive.seams import Folder
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import At, Upload
from dfs.remote.sync_protocol.messages import Permissions

OWNER_ONLY = 0o700


class Originals:
    """`forget` has to be called after each batch, since the sums of folders are cached."""

    def __init__(self, state: State, folder: Folder) -> None:
        self._state = state
        self._folder = folder
        self._names_by_sum: dict[int, dict[bytes, bytes]] = {}  # by pair

    def forget(self) -> None:
        self._names_by_sum.clear()

    def name_of(self, step: Upload) -> bytes:
        """Return the name of the original of a conflict copy, a backup or an equal file, or b""."""
        at = step.at
        if step.replaces is not None:
            return b""
        for name in (without_conflict_mark(at.name), splitext(at.name)[0], at.name.rstrip(b"~")):
            node = self._state.remote.get(Place((at.keys[REMOTE], name)))
            if node and not node.key and is_scratch_name_of(at.name, name):
                return name
        if at.pair not in self._names_by_sum:
            files = self._state.synced_in(at.pair).items()
            self._names_by_sum[at.pair] = {
                one.local.sum: name for name, one in files if one.local.size_bytes
            }
        return self._names_by_sum[at.pair].get(step.local.sum, b"")

    def permissions(
        self, at: At, known: Permissions | None, original: bytes = b""
    ) -> Permissions | None:
        """Return those for a new file or folder; None for the usual ones. Raises OSError.

        The client itself chooses the mode for the download of a group's file. So that says
        nothing about a copy of such a file.
        """
        remote = self._state.remote
        if known is not None and known[0] & 0o044 != 0o044:
            return known
        model = remote.get(Place((at.keys[REMOTE], original)))
        if model is not None and not model.is_public:
            return known if model.has_usual_acl else _within(known, model.permissions)
        directory, name = self._state.name(at.local)
        (found,) = self._folder.stats(directory, [name])
        if found is None:
            raise reading.changed()
        if found.mode & 0o077:
            return known
        if known is None:
            self._state.modes.add(found)
        gid = remote.folders[at.keys[REMOTE]].permissions[1]
        return _within(known, (found.mode & OWNER_ONLY | 0o600, gid))


def _within(known: Permissions | None, limit: Permissions) -> Permissions:
    return stricter(known or limit, limit)
