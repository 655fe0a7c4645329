"""Tells a save from a new file that has taken the name of one that was renamed and saved (D8).

Without events both look alike: the synced inode is gone, its name has a new one, and there are new
names. So the contents are compared with the cluster's version.

    the file with the old name resembles it    a save
    only a file with a new name does           a removal, which ends the links, and two new files
    none does                                  the same, if a new name has its extension and the
                                               client has not seen the save happen; else a save

New files that may be the old one become as private as that (D11). A file that turns up in another
engine's folder was not saved either (D17).
"""

from functools import cache
from posixpath import splitext

from msgspec.structs import replace

from dfs.errors import Code, ignoring
from dfs.remote.drive.api import Api
from dfs.remote.drive.crossings import Crossings
from dfs.remote.drive.file_moves import Unexplained
from dfs.remote.drive.inheritance import is_private
from dfs.remote.drive.names import is_conflict_copy, is_scratch_name_of
from dfs.remote.drive.nodes import REMOTE, Place, Remote, Spot, Synced, stricter
from dfs.remote.drive.seams import Folder
from dfs.remote.drive.similarity import HEAD_BYTES, SIMILAR, Sample, head_of
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import RemoveFile, Step, Upload
from dfs.remote.drive.transfers import file_of

COMPARED_MAX = 100  # new files for one replaced file: those that are nearest in size
MARGIN = 0.2  # by which a new name has to resemble the old version more


class DoubtfulSaves:
    def __init__(self, state: State, folder: Folder, api: Api) -> None:
        self._state = state
        self._folder = folder
        self._api = api
        self._verdicts: dict[Step, Step] = {}

    def corrected(self, steps: list[Step]) -> list[Step]:
        """Return a plan's steps, with a removal for each upload that was found to be no save."""
        if not self._verdicts:
            return steps
        self._verdicts = {step: self._verdicts[step] for step in steps if step in self._verdicts}
        return [self._verdicts.get(step, step) for step in steps]

    def replaced_spots(self) -> set[Spot]:
        """Return where a new file waits for the removal of the one that had its name."""
        return {one.at.spot for one in self._verdicts.values() if isinstance(one, RemoveFile)}

    async def check_crossed(
        self, due: list[Step], files: Unexplained, crossings: Crossings
    ) -> bool:
        """Like `check`, for files that have moved into or out of an accepted share."""
        removals = {
            step: RemoveFile(step.at, REMOTE, replace(step.synced, remote=step.replaces))
            for step in (due if files.replaced else ())
            if isinstance(step, Upload) and step.synced and step.replaces
            if step.at.spot in files.replaced and self._is_by_a_person(step.at.local)
        }
        moves = await crossings.moves_among(removals.values())
        self._verdicts.update((step, one) for step, one in removals.items() if one in moves)
        return bool(moves)

    async def check(self, due: list[Step], files: Unexplained) -> bool:
        """Returns whether any upload was judged, which outdates the plan. Raises Failure."""
        judged = len(self._verdicts)
        sizes = {
            place: node.size_bytes
            for place in files.new
            if (node := self._state.local.get(place)) and self._is_by_a_person(place)
        }

        @cache
        def head(place: Place) -> bytes:
            return head_of(self._folder, self._state.name(place))

        for step in due if sizes else ():
            if not isinstance(step, Upload) or step in self._verdicts:
                continue
            old, synced = step.replaces, step.synced
            if not (old and synced) or step.at.spot not in files.replaced:
                continue
            others = [place for place in sizes if not is_scratch_name_of(place[1], step.at.name)]
            if not others or not self._is_by_a_person(step.at.local):
                continue
            sample = Sample.of(await self._old_head(step, old, synced))
            distances = {place: abs(sizes[place] - old.size_bytes) for place in others}
            nearest = sorted(others, key=distances.__getitem__)[:COMPARED_MAX]
            shares = {place: sample.share_in(head(place)) for place in nearest}
            similar = [place for place in nearest if shares[place] >= SIMILAR]
            own_share = sample.share_in(head(step.at.local))
            is_edit = own_share >= SIMILAR
            if not old.has_usual_readers and is_private(self._state, old.permissions, step.at.pair):
                self._restrict(similar if similar or is_edit else others, old)
            has_moved = bool(similar) and max(shares.values()) > own_share + MARGIN
            was_seen = synced.local.identity in self._state.saved_with_events
            extension = splitext(step.at.name)[1]
            may_have_moved = not was_seen and any(
                splitext(name)[1] == extension for _, name in others
            )
            is_save = is_edit or not (has_moved or may_have_moved)
            removal = RemoveFile(step.at, REMOTE, replace(synced, remote=old))
            self._verdicts[step] = step if is_save else removal
        return len(self._verdicts) > judged

    def _is_by_a_person(self, place: Place) -> bool:
        path = b"/" + self._state.local.path(place)
        return b"/.git/" not in path and not is_conflict_copy(place[1])

    async def _old_head(self, step: Upload, old: Remote, synced: Synced) -> bytes:
        head = self._state.base(synced.local.sum) or b""
        if old.size_bytes and not head:
            with ignoring(Code.ERRNO):  # it has changed, so the upload will be refused, too
                wanted = [(0, min(HEAD_BYTES, old.size_bytes))]
                (head,) = await self._api.ranges("read", file_of(step, old), wanted)
        return head[:HEAD_BYTES]

    def _restrict(self, places: list[Place], old: Remote) -> None:
        for place in places:
            note = self._state.note(place)
            permissions = stricter(note.permissions or old.permissions, old.permissions)
            self._state.set_note(place, replace(note, permissions=permissions))
