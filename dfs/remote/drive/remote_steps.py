"""Carries out the steps that change the cluster, as batches of conditional changes (D1).

What a batch sends is durable here, and noted, before it leaves. If its answer is lost, the planner
recognizes the client's own changes by these notes (D4).
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from dfs.errors import Failure
from dfs.remote.drive import steps
from dfs.remote.drive.api import Api, nonsense, remote_of
from dfs.remote.drive.executable_bit import as_synced
from dfs.remote.drive.follower import Follower
from dfs.remote.drive.local_steps import NOTED_MAX, agree
from dfs.remote.drive.merging import is_text_name
from dfs.remote.drive.nodes import LOCAL, REMOTE, Local, Pair, Place, Remote, Spot, stricter
from dfs.remote.drive.outcomes import STALE_CODES, Outcomes
from dfs.remote.drive.state import State
from dfs.remote.drive.status import note_done
from dfs.remote.drive.steps import Step
from dfs.remote.drive.transfers import Transfers, revived_by
from dfs.remote.rest.errors import PROXY_LIMIT
from dfs.remote.sync_protocol import messages

ENTRY_BYTES = 600  # of a change in a batch, besides its data
Request = tuple[Step, messages.Change]


class RemoteSteps:
    """`unmovable` has the ids that the cluster cannot move, since volume, key or share differ."""

    def __init__(
        self, state: State, api: Api, follower: Follower, transfers: Transfers, outcomes: Outcomes
    ) -> None:
        self._state, self._api, self._follower = state, api, follower
        self._transfers, self._outcomes = transfers, outcomes
        self.unmovable: set[int] = set()
        self.destination_of: Callable[[Step], messages.Destination | None] = lambda _: None
        self._batch_max_bytes = messages.BODY_MAX_BYTES  # less once a proxy has refused a batch

    def prepare_upload(self, step: steps.Upload, data: bytes, upload: str) -> Request:
        """The file has been read, or sent as that upload."""
        at, local, old, synced = step.at, step.local, step.replaces, step.synced
        permissions = self._state.permissions(at.local)
        if synced is not None:
            permissions = stricter(
                synced.remote.permissions, permissions or synced.remote.permissions
            )
        original = self._transfers.originals.name_of(step)
        if old is None and synced is None:
            permissions = self._transfers.originals.permissions(at, permissions, original)
        elif synced is None or not synced.local.may_be(local):
            self._state.modes.remove(local.identity)  # it gets the replaced file's permissions
        is_kept = old and synced and synced.local.is_executable == local.is_executable
        self._note_sent(at.local, local)
        if not upload and is_text_name(at.name):
            self._state.set_base(local.sum, data)
        (folder, name), version = at.remote, old.version if old else None
        return step, messages.Save(
            folder=folder,
            name=name,
            replaces=version,
            sum=local.sum,
            mtime_ns=local.mtime_ns,
            is_executable=None if is_kept else local.is_executable,
            permissions=permissions,
            data=data,
            upload=upload,
            copy_of=original,
            revives=revived_by(step),
        )

    def prepare(self, step: Step) -> Request:
        return step, self._prepare(step)

    def _prepare(self, step: Step) -> messages.Change:
        state, at = self._state, step.at
        with_folder = at.keys[LOCAL] not in state.local.folders
        moved_to = self.destination_of(step)
        match step:
            case steps.RemoveFile(synced=synced):
                state.set_synced(at.spot, replace(synced, removing=REMOTE))
                return messages.Remove(*at.remote, synced.remote.version, with_folder, moved_to)
            case steps.MoveFile():
                self._note_sent(step.to.local, step.synced.local)
                return messages.Move(*at.remote, step.inode, *step.to.remote, may_copy=True)
            case steps.Touch():
                self._note_sent(at.local, step.local)
                version = step.remote.version
                return messages.Touch(*at.remote, version, step.mtime_ns, step.is_executable)
            case steps.MoveFolder():
                pair = state.pairs[step.key]
                state.set_pair(step.key, replace(pair, moving=(REMOTE, step.to.spot)))
                return messages.Move(*at.remote, pair.keys[REMOTE], *step.to.remote, may_copy=True)
            case steps.RenewFolder():
                return messages.MakeFolder(*at.remote, renews=step.pair.keys[REMOTE])
            case steps.RemoveFolder() if step.litter:
                place = Place((state.pairs[step.key].keys[REMOTE], step.litter))
                litter = state.remote.get(place)
                assert litter is not None
                return messages.Remove(*place, litter.version, with_folder=True)
            case steps.RemoveFolder():
                id = state.pairs[step.key].keys[REMOTE]
                return messages.Remove(*at.remote, (id, 0), with_folder, moved_to)
        assert isinstance(step, steps.MakeFolder), step
        known = state.pairs[step.key].permissions if step.key else state.permissions(at.local)
        if not step.key:
            known = self._transfers.originals.permissions(at, known)
        state.set_made(REMOTE, step.other, at.spot)
        return messages.MakeFolder(*at.remote, known)

    def _note_sent(self, place: Place, local: Local) -> None:
        note = self._state.note(place)
        sent = (local, *(one for one in note.sent if one.sum != local.sum))[:NOTED_MAX]
        self._state.set_note(place, replace(note, sent=sent))

    async def carry_out(self, requests: Sequence[Request]) -> int:
        """Returns how many have succeeded. Raises Failure."""
        self._transfers.originals.forget()
        if not requests:
            return 0
        self._state.needs_sync = True
        self._follower.expect_own_changes()
        size_bytes = sum(len(getattr(change, "data", b"")) + ENTRY_BYTES for _, change in requests)
        if len(requests) > 1 and size_bytes > self._batch_max_bytes:
            half = len(requests) // 2
            return await self.carry_out(requests[:half]) + await self.carry_out(requests[half:])
        try:
            results = await self._api.batch([change for _, change in requests])
        except Failure as failure:
            if failure.detail != PROXY_LIMIT:
                raise
            if len(requests) > 1:
                self._batch_max_bytes = size_bytes * 2 // 3
                return await self.carry_out(requests)
            results = [messages.Result(error=PROXY_LIMIT)]
        for (step, change), result in zip(requests, results, strict=True):
            if isinstance(step, steps.RenewFolder) and result.error in ("", "exists", "forbidden"):
                self._state.set_pair(step.key, step.pair)
            elif result.error:
                self._refused(step, change, result)
            elif isinstance(step, steps.RemoveFile):
                agree(self._state, step.at, None)
            elif isinstance(step, steps.RemoveFolder):
                if not step.litter:
                    self._state.forget_pair(step.key)
            elif result.node is None:
                raise nonsense("a result lacks its file")
            else:
                self._done(step, change, remote_of(result.node))
        for (step, _), result in zip(requests, results, strict=True):
            if not result.error:
                note_done(self._state, step)
            if result.copies:
                self._follow_copies(step, dict(result.copies))
        await self._state.commit()
        return sum(not result.error for result in results)

    async def open_as_here(self) -> None:
        """See `dfs.remote.drive.local_modes`. What is not synced yet waits. Raises Failure."""
        state = self._state
        for place, found in list(state.modes.opened.items()):
            local = state.local.get(place)
            if local is None or not local.may_be(found) or local.identity not in state.modes:
                del state.modes.opened[place]
            elif file := self._counterpart(place, local):
                await self._api.open(file, for_others=bool(found.mode & 0o004))
                del state.modes.opened[place]
                state.modes.remove(local.identity)
                self._follower.is_due = True

    def _counterpart(self, place: Place, local: Local) -> messages.File | None:
        state = self._state
        if local.key:
            pair = state.pairs.get(state.paired[LOCAL].get(local.key, 0))
            where = state.remote.where.get(pair.keys[REMOTE]) if pair else None
            return messages.File(*where, (pair.keys[REMOTE], 0)) if pair and where else None
        key = state.paired[LOCAL].get(place[0], 0)
        synced = state.synced(Spot((key, place[1])))
        if synced is None or not synced.local.may_be(local):
            return None
        return messages.File(state.pairs[key].keys[REMOTE], place[1], synced.remote.version)

    def _done(self, step: Step, change: messages.Change, remote: Remote) -> None:
        state, at = self._state, step.at
        match step:
            case steps.Upload():
                assert isinstance(change, messages.Save)
                synced = as_synced(step.local, remote, step.synced)
                agree(state, at, synced, None if change.upload else change.data)
                self._transfers.forget(change.upload)
            case steps.MoveFile():
                agree(state, step.to, step.synced)
                state.set_synced(step.home, None)
            case steps.Touch():
                agree(state, at, replace(step.synced, local=step.local, remote=remote))
            case steps.MoveFolder():
                state.set_pair(
                    step.key, replace(state.pairs[step.key], home=step.to.spot, moving=None)
                )
            case steps.MakeFolder():
                pair = Pair((step.other, remote.id), at.spot, remote.permissions)
                state.set_pair(step.key or state.new_key(), pair)
                state.set_note(at.local)

    def _follow_copies(self, move: Step, copies: dict[messages.Version, messages.Version]) -> None:
        """Let the records of what was moved name its copies."""
        state = self._state
        spots = [move.to.spot] if isinstance(move, steps.MoveFile) else []
        for (old, _), (new, _) in copies.items():
            if key := state.paired[REMOTE].get(old):
                pair = state.pairs[key]
                state.set_pair(key, replace(pair, keys=(pair.keys[LOCAL], new)))
                spots += [Spot((key, name)) for name in state.synced_in(key)]
        for spot in spots:
            synced = state.synced(spot)
            if synced is not None and synced.remote.version in copies:
                id, version = copies[synced.remote.version]
                remote = replace(synced.remote, id=id, data_version=version)
                state.set_synced(spot, replace(synced, remote=remote))

    def _refused(self, step: Step, change: messages.Change, result: messages.Result) -> None:
        if isinstance(step, steps.RemoveFile):
            self._state.set_synced(step.at.spot, step.synced)
        if isinstance(change, messages.Move) and result.error in ("other_quota", "other_share"):
            self.unmovable.add(change.id)
        elif isinstance(step, steps.RemoveFile) and result.error == "forbidden":
            agree(self._state, step.at, None)  # it comes back
        elif isinstance(step, steps.RemoveFolder) and result.error == "forbidden":
            self._state.forget_pair(step.key)
        else:
            self.failed(step, result.error, result.message)

    def failed(self, step: Step, code: str, message: str = "") -> None:
        """Note a refusal. If it says twice that the remote tree is wrong, the folder is listed."""
        tree, folder = self._state.remote, step.at.keys[REMOTE]
        self._follower.is_due = True
        attempts = self._outcomes.failed_there(step, code, message)
        if attempts == 2 and code in STALE_CODES and folder in tree.folders:
            tree.set_incomplete(folder, True)
