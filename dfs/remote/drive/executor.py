"""Carries out the steps of one plan, in batches, for a limited time.

Small files travel within the round. A large one is a job (`dfs.remote.drive.jobs`), and gets its
name in the first round after that has ended. Folders are renamed last, since that changes local
paths.
"""

import errno
import hashlib
from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from dfs.errors import Code, Failure
from dfs.remote.drive import reading, steps
from dfs.remote.drive.api import Api, nonsense, remote_of
from dfs.remote.drive.executable_bit import to_download
from dfs.remote.drive.follower import Follower
from dfs.remote.drive.jobs import Jobs
from dfs.remote.drive.local_steps import Action, LocalSteps
from dfs.remote.drive.nodes import REMOTE
from dfs.remote.drive.remote_steps import ENTRY_BYTES, RemoteSteps, Request
from dfs.remote.drive.seams import Env, Folder
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import Compare, Download, Merge, Step, Upload
from dfs.remote.drive.transfers import Advance, Staged, Transfers, upload_key
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import DATA_MAX_BYTES, SMALL_BYTES

BATCH = 500  # steps; the next batch is prepared while other devices fetch this one
_Fetching = Download | Merge | Compare
_Record = steps.Agree | steps.Inherit | steps.SetPair  # these change only the database


def changes_cluster(step: Step) -> bool:
    return isinstance(step, Upload) or getattr(step, "side", None) == REMOTE


def size_of(step: Step) -> int:
    """Return how many bytes of a file a step reads or transfers."""
    if isinstance(step, Upload):
        return step.local.size_bytes
    return step.remote.size_bytes if isinstance(step, _Fetching) else 0


class Executor:
    """`sums` gets those of the remote versions that the planner has asked for."""

    def __init__(
        self,
        env: Env,
        state: State,
        folder: Folder,
        api: Api,
        follower: Follower,
        sides: tuple[LocalSteps, RemoteSteps],
        transfers: Transfers,
        jobs: Jobs,
        sums: dict[tuple[int, int], bytes],
        advance: Advance,
    ) -> None:
        self._clock, self._state, self._folder, self._api = env.clock, state, folder, api
        self._follower, (self._local, self._remote) = follower, sides
        self._transfers, self._jobs, self._advance = transfers, jobs, advance
        self._sums = sums

    async def run(self, due: Sequence[Step], seconds: float) -> list[Step]:
        """Begin batches for so long. Returns the steps that were tried. Raises Failure."""
        until_s = self._clock.monotonic() + seconds
        records = [s for s in due if isinstance(s, _Record)]
        for record in records:
            self._local.record(record)
        if any(isinstance(one, steps.SetPair) for one in records):  # other steps name pairs
            due = [step for step in due if self._is_current(step)]
        tried: list[Step] = [*records, *await self._finish_large(due)]
        small = [
            step for step in due if size_of(step) < SMALL_BYTES and not isinstance(step, _Record)
        ]
        small.sort(key=_urgency)
        for batch in _batches(small):
            await self._run_batch(batch)
            tried += batch
            if self._clock.monotonic() > until_s:
                break
        await self._state.commit()
        return tried

    def _is_current(self, step: Step) -> bool:
        pairs, places = self._state.pairs, (step.at, getattr(step, "to", step.at))
        is_paired = not getattr(step, "key", 0) or getattr(step, "key", 0) in pairs
        if isinstance(step, steps.MakeFolder):
            is_paired = self._state.paired[1 - step.side].get(step.other, 0) == step.key
        return is_paired and all(
            not at.pair or (at.pair in pairs and pairs[at.pair].keys == at.keys) for at in places
        )

    async def _run_batch(self, batch: list[Step]) -> None:
        actions, requests = list[Action](), list[Request]()
        await self._fetch([s for s in batch if isinstance(s, Compare)], actions)
        await self._fetch([s for s in batch if isinstance(s, Download | Merge)], actions)
        for step in batch:
            try:
                if isinstance(step, Upload):
                    name = self._state.name(step.at.local)
                    data, _ = reading.read_small(self._folder, name, step.local)
                    requests.append(self._remote.prepare_upload(step, data, ""))
                elif isinstance(step, _Fetching) or not self._is_current(step):
                    pass
                elif changes_cluster(step):
                    requests.append(self._remote.prepare(step))
                else:
                    actions.append(self._local.prepare(step))
            except OSError as error:
                self._local.failed(step, error)
        await self._local.carry_out(actions)
        if requests:
            self._folder.identity()  # or else the folder's removal would empty the cluster (D5)
        await self._remote.carry_out(requests)
        for step in batch:
            self._advance(step, 0, size_of(step))

    async def _fetch(self, wanted: Sequence[Compare | Download | Merge], to: list[Action]) -> None:
        with_data = not any(isinstance(step, Compare) for step in wanted)
        while wanted:
            files = [messages.File(*step.at.remote, step.remote.version) for step in wanted]
            found = await self._api.fetch(files, with_data=with_data)
            for step, fetched in zip(wanted, found, strict=False):
                try:
                    await self._take(step, fetched, to)
                except OSError as error:
                    self._local.failed(step, error)
            wanted = wanted[len(found) :]

    async def _take(
        self, step: Compare | Download | Merge, fetched: messages.Fetched, to: list[Action]
    ) -> None:
        if fetched.node is None:
            self._remote.failed(step, fetched.error)
            return
        remote = remote_of(fetched.node)
        self._follower.is_due |= remote != step.remote
        if remote.version != step.remote.version and not isinstance(step, Download):
            self._remote.failed(step, "changed")
        elif isinstance(step, Compare):
            self._sums[remote.version] = fetched.sum
        elif hashlib.sha256(fetched.data).digest() != fetched.sum:
            raise nonsense("a download has another SHA-256")
        elif isinstance(step, Merge):
            to.append(await self._local.prepare_merge(step, remote, fetched.data))
        else:
            self._transfers.require_space(len(fetched.data))
            old = self._local.replaced_by(step) if step.replaces else None
            wanted = to_download(remote, step.replaces, self._state.synced(step.at.spot))
            staged = self._transfers.stage(fetched.data, fetched.sum, wanted, old)
            to.append(self._local.prepare_download(step, staged, remote, fetched.data))

    # -- large files

    async def _finish_large(self, due: Iterable[Step]) -> list[Step]:
        """Start their jobs, and use the results of those that have ended."""
        actions, requests, tried = list[Action](), list[Request](), list[Step]()
        for step in (step for step in due if size_of(step) >= SMALL_BYTES):
            try:
                if not self._use_job(step, actions, requests):
                    continue
            except OSError as error:
                self._local.failed(step, error)
            except Failure as failure:
                if failure.code is not Code.ERRNO:
                    raise
                self._remote.failed(step, failure.detail, failure.message)
            tried.append(step)
            self._transfers.restless.from_copy.pop(step.at, None)
        for result in self._jobs.drop_unwanted():
            if isinstance(result, Staged):
                self._transfers.discard(result.name)
        await self._local.carry_out(actions)
        await self._remote.carry_out(requests)
        return tried

    def _use_job(self, step: Step, actions: list[Action], requests: list[Request]) -> bool:
        """Returns whether the job has ended."""
        transfers, name = self._transfers, self._state.name(step.at.local)
        if isinstance(step, Upload):
            key = step.at, step.local.sum, step.replaces
            if id := self._jobs.result(key, partial(transfers.upload, step, name)):
                requests.append(self._remote.prepare_upload(step, b"", id))
            return bool(id)
        if isinstance(step, Download):
            work = partial(self._download, step)
            if staged := self._jobs.result((step.at, step.remote), work):
                actions.append(self._local.prepare_download(step, staged, step.remote, None))
            return bool(staged)
        assert isinstance(step, Compare)
        file = messages.File(*step.at.remote, step.remote.version)
        if sum := self._jobs.result(file, partial(transfers.sum_of, file)):
            self._sums[file.version] = sum
        return bool(sum)

    async def _download(self, step: Download) -> Staged:
        self._local.replaced_by(step)
        name = self._state.name(step.at.local)
        if not self._folder.is_writable(name.directory):  # or it is fetched again and again
            raise OSError(errno.EACCES, "its folder is read-only here")
        return await self._transfers.download(step, name)

    async def tidy(self, planned: Sequence[Step]) -> None:
        """Give up the transfers that the plan no longer has."""
        large = [s for s in planned if isinstance(s, Upload) and size_of(s) >= SMALL_BYTES]
        await self._transfers.give_up_all_but({upload_key(step) for step in large})
        downloads = (s for s in planned if isinstance(s, Download))
        self._transfers.staging.keep_parts_of(downloads, large)


def _urgency(step: Step) -> int:
    """New folders let other steps begin. An edit goes before a backlog of new files."""
    if isinstance(step, (Upload, Download)):
        return 2 if step.replaces is None else 1
    if isinstance(step, steps.MoveFolder) or (isinstance(step, steps.KeepBoth) and step.local.key):
        return 3
    return -1 if isinstance(step, steps.MakeFolder) else 0


def _batches[S: Step](small: Iterable[S]) -> Iterator[list[S]]:
    batch, size_bytes = list[S](), 0
    for step in small:
        size_bytes += size_of(step) + ENTRY_BYTES
        if size_bytes > DATA_MAX_BYTES or len(batch) == BATCH:
            yield batch
            batch, size_bytes = [], size_of(step) + ENTRY_BYTES
        batch.append(step)
    if batch:
        yield batch
