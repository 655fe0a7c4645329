"""Carries out the steps that change the folder, or only the database.

No file is overwritten or unlinked: it is exchanged with its replacement, or moved, into the trash
(D2). Steps are noted, and their downloads synced, before any name changes. They are recorded as
synced after the folder has been synced again (D4).
"""

import errno
import hashlib
import stat
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial, reduce

from msgspec.structs import replace

from dfs.remote.drive import reading, steps
from dfs.remote.drive.executable_bit import after_chmod, as_synced, to_download
from dfs.remote.drive.jobs import Jobs
from dfs.remote.drive.merging import is_text_name, merged
from dfs.remote.drive.names import NAME_MAX_BYTES, conflict_name, folded
from dfs.remote.drive.nodes import (
    LOCAL,
    REMOTE,
    SIDES,
    Local,
    Note,
    Place,
    Remote,
    Spot,
    Synced,
    stricter,
)
from dfs.remote.drive.outcomes import Outcomes
from dfs.remote.drive.scanner import Scanner
from dfs.remote.drive.seams import Env, Folder, Name, Stat
from dfs.remote.drive.state import State
from dfs.remote.drive.status import note_done
from dfs.remote.drive.steps import At, Step
from dfs.remote.drive.team_modes import for_local_mode
from dfs.remote.drive.transfers import Staged, Transfers, with_bit
from dfs.remote.drive.trash import Trash, Trashed
from dfs.remote.sync_protocol.messages import SMALL_BYTES, Permissions

NOTED_MAX = 4  # versions of one name
COPIES_MAX = 1000  # conflict copies of one name on one day
Action = tuple[Step, Callable[[], object]]


def agree(state: State, at: At, synced: Synced | None, data: bytes | None = None) -> None:
    """Record what is synced at a spot. `data` are its bytes, which merging may need."""
    if synced is None:
        old, now = state.synced(at.spot), state.local.get(at.local)
        permissions = old.remote.permissions if old and now and not now.key else None
        if permissions and (noted := state.note(at.local).permissions):
            permissions = stricter(permissions, noted)
        state.set_note(at.local, Note(permissions=permissions))
        if old is not None:
            state.set_departed(old.local.identity, old.remote.permissions)
    else:
        state.set_note(at.local)
    state.set_synced(at.spot, synced)
    if synced is not None and data is not None and is_text_name(at.name):
        state.set_base(synced.local.sum, data)


class LocalSteps:
    """Each `prepare` method returns what is left to do once the state is committed."""

    def __init__(
        self,
        env: Env,
        state: State,
        folder: Folder,
        device: str,
        scanner: Scanner,
        transfers: Transfers,
        outcomes: Outcomes,
        jobs: Jobs,
        name_max_bytes: int = NAME_MAX_BYTES,
    ) -> None:
        self._env, self._state, self._folder, self._device = env, state, folder, device
        self._scanner, self._transfers, self._outcomes = scanner, transfers, outcomes
        self._name_max_bytes = name_max_bytes
        self.trash = Trash(env, state, folder, jobs, self._rename_beside)

    async def carry_out(self, actions: Sequence[Action]) -> int:
        """Returns how many have succeeded."""
        if not actions:
            return 0
        await self._state.commit()
        done = 0
        for step, action in actions:
            try:
                action()
                note_done(self._state, step)
                done += 1
            except OSError as error:
                self.failed(step, error)
        self._state.needs_sync = True
        await self._state.commit()
        return done

    def failed(self, step: Step, error: OSError) -> None:
        self._scanner.doubt(step.at.local)
        if isinstance(step, steps.MoveFile | steps.MoveFolder):
            self._scanner.doubt(step.to.local)
        self._outcomes.failed_here(step, error)
        may_deadlock = isinstance(step, steps.MakeFolder | steps.MoveFolder | steps.MoveFile)
        if error.errno == errno.EEXIST and may_deadlock:
            key, name = getattr(step, "to", step.at).local
            others = (one for one in self._state.local.names(key) if one != name)
            self._state.in_the_way |= {
                Place((key, one)) for one in others if folded(one) == folded(name)
            }

    # -- only the database

    def record(self, step: steps.Agree | steps.Inherit | steps.SetPair) -> None:
        state = self._state
        state.needs_sync = True
        if isinstance(step, steps.SetPair) and step.pair is None:
            state.forget_pair(step.key)
        elif isinstance(step, steps.SetPair) and step.pair is not None:
            owners = {state.paired[side].get(step.pair.keys[side], step.key) for side in SIDES}
            if owners == {step.key}:  # else an earlier step has paired one of the folders
                state.set_pair(step.key or state.new_key(), step.pair)
        elif isinstance(step, steps.Inherit):
            note = replace(state.note(step.at.local), permissions=step.permissions)
            state.set_note(step.at.local, note)
        elif isinstance(step, steps.Agree) and step.at.pair in state.pairs:
            agree(state, step.moved_to or step.at, step.synced, self._text(step))
            if step.moved_to is not None:
                agree(state, step.at, None)

    def _text(self, step: steps.Agree) -> bytes | None:
        """Return the synced bytes of a text, if the file still has them."""
        now, synced = self._state.local.get(step.at.local), step.synced
        is_text = is_text_name(step.at.name) and now is not None and now.size_bytes < SMALL_BYTES
        if is_text and now is not None and synced is not None and now.sum == synced.local.sum:
            with suppress(OSError):
                return reading.read_small(self._folder, self._state.name(step.at.local), now)[0]
        return None

    # -- files

    def present(self, at: At, expected: Local | None) -> Stat | None:
        """Return the stat at a name. Raises ESTALE or EEXIST unless it is as scanned."""
        directory, name = self._state.name(at.local)
        (found,) = self._folder.stats(directory, [name])
        if expected is None and found is not None:
            raise OSError(errno.EEXIST, "the name is taken")
        if expected is not None and not expected.is_as(found):
            raise reading.changed()
        return found

    def any_file(self, at: At) -> Stat:
        """Return the stat at a name. Raises ESTALE unless that is a file's."""
        directory, name = self._state.name(at.local)
        (found,) = self._folder.stats(directory, [name])
        if found is None or found.kind != "file":
            raise reading.changed()
        return found

    def replaced_by(self, step: steps.Download) -> Stat | None:
        """Like `present`. The loser of a conflict may have changed again."""
        return self.any_file(step.at) if step.is_conflict else self.present(step.at, step.replaces)

    def prepare_download(
        self, step: steps.Download, staged: Staged, remote: Remote, data: bytes | None
    ) -> Action:
        synced = as_synced(staged.local, remote, self._state.synced(step.at.spot))
        if step.is_conflict:
            return step, self._prepare_conflict(step.at, staged, synced, data)
        return step, self._prepare_file(step.at, staged, step.replaces, synced, data)

    async def prepare_merge(self, step: steps.Merge, remote: Remote, theirs: bytes) -> Action:
        """Merge here. That counts as an edit of the cluster's version, and is uploaded next."""
        at, base = step.at, self._state.base(step.synced.local.sum)
        ours, _ = reading.read_small(self._folder, self._state.name(at.local), step.local)
        text = None
        # After an interrupted download, the file may be no edit of the base.
        if base is not None and not self._state.note(at.local).fetched:
            text = await self._env.run_blocking(partial(merged, base, ours, theirs))
        if text is None:
            old = self.present(at, step.local)
            staged = self._transfers.stage(theirs, hashlib.sha256(theirs).digest(), remote, old)
            synced = as_synced(staged.local, remote, step.synced)
            return step, self._prepare_conflict(at, staged, synced, theirs)
        now = replace(
            to_download(remote, step.local, step.synced), mtime_ns=self._env.clock.wall_ns()
        )
        old = self.present(at, step.local)
        staged = self._transfers.stage(text, hashlib.sha256(text).digest(), now, old)
        as_theirs = replace(staged.local, sum=hashlib.sha256(theirs).digest())
        synced = as_synced(as_theirs, remote, step.synced)
        return step, self._prepare_file(at, staged, step.local, synced, theirs, is_merge=True)

    def _prepare_file(
        self,
        at: At,
        staged: Staged,
        old: Local | None,
        synced: Synced,
        data: bytes | None,
        *,
        is_merge: bool = False,
    ) -> Callable[[], None]:
        state, name = self._state, self._state.name(at.local)
        self._note_fetched(at.local, staged.local.sum, synced)
        state.needs_sync, trashed = True, None
        record = Trashed(at.local, (staged.local.sum,), synced.remote.permissions, False)
        if (before := state.synced(at.spot)) is not None:
            record = replace(record, id=before.remote.id)
        if old is not None:  # until a merge is in place, its original has to return
            full = replace(record, sums=(*record.sums, old.sum))
            trashed = self.trash.reserve(record if is_merge else full, old.size_bytes)

        def place() -> None:
            try:
                self._scanner.doubt(at.local)
                if old is None or trashed is None:
                    self._folder.rename(staged.name, name)
                else:
                    self.present(at, old)
                    self._replace(at, staged.name, name, trashed)
                    self.trash.allow(trashed, full, old.size_bytes)
            except OSError:
                self._transfers.discard(staged.name)
                self._forget_fetched(at.local)
                raise
            agree(state, at, synced, data)

        return place

    def _replace(self, at: At, new: Name, name: Name, trashed: Name) -> None:
        self._folder.rename(new, trashed)
        try:
            self._folder.exchange(trashed, name)
            return
        except OSError as error:
            self._folder.rename(trashed, new)
            if error.errno != errno.ENOTSUP:
                raise
        self._folder.rename(name, trashed)
        try:
            self._folder.rename(new, name)
        except FileExistsError:  # saved while the name was free, so it is no edit of the old file
            agree(self._state, at, None)
            raise

    def _note_fetched(self, place: Place, sum: bytes, synced: Synced) -> None:
        note = self._state.note(place)
        fetched = ((sum, synced), *note.fetched)[:NOTED_MAX]
        self._state.set_note(place, replace(note, fetched=fetched))

    def _forget_fetched(self, place: Place) -> None:
        note = self._state.note(place)
        self._state.set_note(place, replace(note, fetched=note.fetched[1:]))

    # -- the other steps

    def prepare(self, step: Step) -> Action:
        return step, self._prepare(step)

    def _prepare(self, step: Step) -> Callable[[], object]:
        state, at = self._state, step.at
        match step:
            case steps.RemoveFile(synced=synced):
                state.set_synced(at.spot, replace(synced, removing=LOCAL))
                record = Trashed(at.local, (synced.local.sum,), synced.remote.permissions, True)
                record = replace(record, id=synced.remote.id)
                return partial(self._remove, step, self.trash.reserve(record, 0))
            case steps.MoveFile():
                self._note_fetched(step.to.local, step.synced.local.sum, step.synced)
                return partial(self._move_file, step)
            case steps.Touch(is_executable=bit):
                if bit is not None:
                    self._note_fetched(at.local, step.local.sum, after_chmod(step.synced, bit))
                return partial(self._touch, step)
            case steps.KeepBoth():
                note = Note(permissions=self._of_copy(at, step.permissions))
                state.set_note(self._free_place(at.local, is_folder=bool(step.local.key)), note)
                return partial(self._keep_both, step, note)
            case steps.MoveFolder():
                state.set_pair(
                    step.key, replace(state.pairs[step.key], moving=(LOCAL, step.to.spot))
                )
                inode = state.local.folders[state.pairs[step.key].keys[LOCAL]].inode
                return partial(self._move_folder, step, inode)
            case steps.RemoveFolder() if step.litter:
                place = Place((state.pairs[step.key].keys[LOCAL], step.litter))
                record = Trashed(place, (), (0o600, 0), is_removal=True)
                return partial(self._remove_litter, place, self.trash.reserve(record, 0))
            case steps.RemoveFolder():
                return partial(self._remove_folder, step)
        assert isinstance(step, steps.MakeFolder), step
        state.set_made(LOCAL, step.other, at.spot)
        return partial(self._make_folder, step)

    def _remove(self, step: steps.RemoveFile, trashed: Name) -> None:
        at = step.at
        try:
            self.present(at, self._state.local.get(at.local))
            self._scanner.doubt(at.local)
            self._folder.rename(self._state.name(at.local), trashed)
        except OSError:
            self._state.set_synced(at.spot, step.synced)
            raise
        agree(self._state, at, None)
        self._state.set_note(at.local)

    def _rename(self, old: Place, new: Place, inode: int) -> None:
        source = self._state.name(old)
        (found,) = self._folder.stats(source.directory, [source.name])
        if found is None or found.inode != inode:
            raise reading.changed()
        self._scanner.doubt(old)
        self._scanner.doubt(new)
        self._folder.rename(source, self._state.name(new))

    def _move_file(self, step: steps.MoveFile) -> None:
        try:
            self._rename(step.at.local, step.to.local, step.inode)
        except OSError:
            self._forget_fetched(step.to.local)
            raise
        agree(self._state, step.to, step.synced)
        self._state.set_synced(step.home, None)

    def _move_folder(self, step: steps.MoveFolder, inode: int) -> None:
        self._rename(step.at.local, step.to.local, inode)
        self._scanner.expect(step.to.local, self._state.pairs[step.key].keys[LOCAL])

    def _touch(self, step: steps.Touch) -> None:
        self._scanner.doubt(step.at.local)
        with closing(self._folder.open(self._state.name(step.at.local))) as file:
            if not step.local.is_as(found := file.stat()):
                raise reading.changed()
            bit = step.is_executable
            file.set(step.mtime_ns, None if bit is None else with_bit(found.mode & 0o7777, bit))
            now, local = Local.of(file.stat()), step.synced.local
        local = local if step.mtime_ns is None else replace(local, mtime_ns=now.mtime_ns)
        local = local if bit is None else replace(local, is_executable=now.is_executable)
        agree(self._state, step.at, replace(step.synced, local=local, remote=step.remote))

    def make_private(self) -> None:
        """Close to others what a chmod at the cluster has closed, where the system can (D11)."""
        state = self._state
        while state.newly_private:
            place, _ = state.newly_private.popitem()
            with suppress(OSError), closing(self._folder.open(state.name(place))) as file:
                found, node = file.stat(), state.local.get(place)
                if node is not None and node.may_be(found) and found.mode & 0o077:
                    self._scanner.doubt(place)
                    file.set(None, found.mode & 0o7700 | (stat.S_IXUSR if node.key else 0))

    def _make_folder(self, step: steps.MakeFolder) -> None:
        self._scanner.doubt(step.at.local)
        mode = for_local_mode(self._state, self._state.remote.folders[step.other]).local_mask
        try:
            self._folder.make_directory(self._state.name(step.at.local), mode)
        except OSError:
            self._state.set_made(LOCAL, step.other, None)
            raise

    def _remove_litter(self, place: Place, trashed: Name) -> None:
        self._scanner.doubt(place)
        self._folder.rename(self._state.name(place), trashed)

    def _remove_folder(self, step: steps.RemoveFolder) -> None:
        key = self._state.pairs[step.key].keys[LOCAL]
        self._scanner.doubt(step.at.local)
        self._state.local.set_incomplete(key, True)
        self._folder.names(self._state.directory(key))  # raises ESTALE for another one
        self._folder.remove_directory(self._state.name(step.at.local))
        self._state.forget_pair(step.key)

    # -- conflict copies

    def _of_copy(self, at: At, permissions: Permissions | None) -> Permissions | None:
        """Return these permissions, less what the local file's own did not allow (D11)."""
        synced, local = self._state.synced(at.spot), self._state.local.get(at.local)
        last = synced.remote.permissions if synced and local and not local.key else None
        known = [one for one in (permissions, last, self._state.permissions(at.local)) if one]
        return reduce(stricter, known) if known else None

    def _prepare_conflict(
        self, at: At, staged: Staged, synced: Synced, data: bytes | None
    ) -> Callable[[], None]:
        """Exchange the two versions, so that programs always find a file under the name.

        Ours passes through the trash, which gives it back if the client dies meanwhile (D2).
        """
        state, name = self._state, self._state.name(at.local)
        permissions = self._of_copy(at, synced.remote.permissions)
        assert permissions is not None
        note = Note(permissions=permissions)
        state.set_note(self._free_place(at.local, is_folder=False), note)
        self._note_fetched(at.local, staged.local.sum, synced)
        state.needs_sync = True
        record = Trashed(at.local, (staged.local.sum,), permissions, is_removal=False)
        trashed = self.trash.reserve(record, 0)

        def exchange() -> None:
            try:
                self._scanner.doubt(at.local)
                self.any_file(at)
                self._replace(at, staged.name, name, trashed)
            except OSError:
                self._transfers.discard(staged.name)
                self._forget_fetched(at.local)
                raise
            agree(state, at, synced, data)
            self._rename_beside(trashed, at.local, note, may_keep_name=False)

        return exchange

    def _keep_both(self, step: steps.KeepBoth, note: Note) -> None:
        at, state = step.at, self._state
        new = self._free_place(at.local, is_folder=bool(step.local.key))
        self._rename(at.local, new, step.local.inode)
        state.set_note(new, note)
        if step.local.key:
            self._scanner.expect(new, step.local.key)
        else:
            state.set_synced(at.spot, None)
            state.set_note(at.local)

    def _rename_beside(self, source: Name, place: Place, note: Note, may_keep_name: bool) -> None:
        if not may_keep_name or not self._is_free(place):
            place = self._free_place(place, is_folder=False)
        self._scanner.doubt(place)
        self._folder.rename(source, self._state.name(place))
        self._state.set_note(place, note)

    def _free_place(self, place: Place, *, is_folder: bool) -> Place:
        now_ns = self._env.clock.wall_ns()
        for number in range(1, COPIES_MAX):
            name = conflict_name(
                place[1],
                self._device,
                now_ns,
                number,
                is_folder=is_folder,
                most_bytes=self._name_max_bytes,
            )
            if self._is_free(Place((place[0], name))):
                return Place((place[0], name))
        raise OSError(errno.EMLINK, "it has too many conflict copies")

    def _is_free(self, place: Place) -> bool:
        """Whether neither side has that name, and no synced file has just had it."""
        state, key = self._state, self._state.paired[LOCAL].get(place[0])
        if key and state.remote.get(Place((state.pairs[key].keys[REMOTE], place[1]))) is not None:
            return False
        is_used = key and state.synced(Spot((key, place[1]))) is not None
        return not is_used and self._folder.stats(state.directory(place[0]), [place[1]]) == [None]
