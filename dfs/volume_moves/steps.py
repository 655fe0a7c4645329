"""The order of a move, its abort, and the removal of the old copy.

    COPYING     copy and compare -> hold the source -> the same for what changed -> hold the copy
    SWITCHING   exchange the names in shard 0 -> mark the source as moved -> records follow
    SWITCHED    release the copy -> credentials
    DONE        the source stays read-only until it is discarded

Invariant: at most one of the two copies is writable. The record in shard 0 decides: the source is
released only after `ABORTED`, and the copy only after `SWITCHED`. Each step is committed before the
next. A repeated command begins the copy anew, or finishes a move that is decided.
"""

import errno
import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from dfs.admin import quota_trees, volumes
from dfs.admin.operator import Operator
from dfs.client import Client, file_use
from dfs.client.shards import crossings, moves
from dfs.client.shards.moves import Move, Stage
from dfs.client.tree import Tree
from dfs.errors import Code, Failure, quoted
from dfs.files.documents import Documents
from dfs.files.user_files import Files
from dfs.gateway.web import uploads
from dfs.layout import ROOT_INODE
from dfs.messages.audit import Event, RecordEvents
from dfs.messages.common import ROOT
from dfs.messages.operations import QuotaState
from dfs.messages.shards import Hold
from dfs.messages.trash import SetKeep
from dfs.messages.volumes import RETAINED_PER_QUOTA, SetVolume, VolumeStep
from dfs.rules.namespace.junctions import COMPARED, INCOMPLETE, MOVED
from dfs.rules.namespace.paths import base_name
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import buckets, checks, comparing, credentials, leftovers, locks, switching
from dfs.volume_moves.buckets import BucketMover
from dfs.volume_moves.checks import refusal
from dfs.volume_moves.comparing import Pair, Successors
from dfs.volume_moves.copying import Progress, ShardCopier, days_of
from dfs.volume_moves.credentials import KeepSecret
from dfs.volume_moves.incremental import IncrementalCopy
from dfs.volume_moves.preview import Review, open_files, preview
from dfs.volume_moves.records import RecordMover
from dfs.volume_moves.sides import Side, path_below

_PASSES_MAX = 4  # while the volume is writable
SHORT_PASS_S = 1.0  # after such a one, too little has changed for another
EDITOR_LOOKS, EDITOR_LOOK_S = 120, 5.0
_UNLOCK_S = 3.0  # for transactions that had begun when the volume became read-only


async def move(
    session: Operator,
    path: bytes,
    shard: int,
    progress: Progress | None = None,
    keep_secret: KeepSecret | None = None,
    review: Review | None = None,
    *,
    force: bool = False,
) -> Move:
    """Move the volume at that path, or finish its move. Raises Failure.

    With `force` it also moves while programs hold locks on its files.
    """
    router, root = session.client, await checks.root_at(session, path)
    known = await checks.record_about(router, root)
    if known is not None and known.is_unfinished and known.is_decided:
        if known.shard != shard:
            raise refusal(f"its move to shard {known.shard} is half done: repeat that first")
        with _half_done():
            return await (await Mover.of(router, known, progress)).finish(keep_secret)
    if shard_of(root) == shard:
        raise refusal(f"{quoted(path)} is in shard {shard} already")
    before = known if known is not None and known.source == root else None
    if before is not None and before.is_decided:  # an old dump has brought its name back
        raise crossings.unusable(root, MOVED)
    mover = await Mover.of(router, await checks.next_attempt(router, root, shard, before), progress)
    await mover.check(keep_secret)
    mover.ignores_locks = force
    if not force:
        await locks.must_have_none(router, root)
    if review is not None:
        await review(await preview(router, mover.record))
    if before is not None:
        before = await leftovers.give_up(router, before)
    await mover.check_space()
    await mover.begin(before)
    try:
        with file_use.uncounted():
            await mover.copy()
    except Failure as failure:
        text = f"{failure.message}; {await _abort(router, mover.record)}"
        raise Failure(failure.code, text, errno=failure.errno) from None
    with _half_done():
        await mover.advance(Stage.SWITCHING)
        return await mover.finish(keep_secret)


@contextmanager
def _half_done() -> Iterator[None]:
    """Have errors say how to go on. A refusal has its own remedy."""
    try:
        yield
    except Failure as failure:
        if failure.code is Code.CONFIG:
            raise
        text = f"{failure.message}; the volume may be read-only until you repeat the command"
        raise Failure(failure.code, text, errno=failure.errno) from None


@contextmanager
def _filling(shard: int) -> Iterator[None]:
    """Have a lack of space name the shard."""
    try:
        yield
    except Failure as failure:
        if failure.errno != errno.ENOSPC:
            raise
        text = f"shard {shard} has no space for the copy: {failure.message}"
        raise Failure(failure.code, text, errno=errno.ENOSPC) from None


async def _abort(router: Client, record: Move) -> str:
    """Give up as far as the shards answer. Returns what the operator has to know."""
    outcome = "the volume may be read-only: repeat `dfs volume move`, or add --abort"
    with suppress(Failure):
        record = await leftovers.release_source(router, record)
        outcome = "the move is aborted, and `dfs volume move --abort` removes its copy"
        await leftovers.remove_copy(router, record)
        outcome = "the move is aborted"
    return outcome


async def _uploads_in(shard: Client) -> set[int]:
    """Return the hidden files of the browser's unfinished uploads."""
    unfinished = Documents(shard.env, shard, uploads.Upload, uploads.OPEN, "meta")
    return {upload.inode async for _, upload in unfinished.each()}


def _lost_copy(record: Move) -> Failure:
    return refusal(f"shard {record.shard} has lost the copy: add --abort instead of --shard")


class Mover:
    """One run of a move. `record` is as this run has last stored it."""

    def __init__(
        self, router: Client, record: Move, source: Side, target: Side, copier: ShardCopier
    ) -> None:
        self._router, self.record, self._source, self._target = router, record, source, target
        self._copier, self._files, self._progress = copier, copier.files, copier.progress
        self._buckets = BucketMover(router, source, target, copier)
        self._clock = router.env.clock
        self.ignores_locks = False
        # Only a run that has made the copy knows these.
        self._successors: Successors | None = None
        self._held_at: float | None = None

    @classmethod
    async def of(cls, router: Client, record: Move, progress: Progress | None) -> Mover:
        source = await Side.of(router, shard_of(record.source))
        target, env = await Side.of(router, record.shard), router.shared.env
        numbers = await checks.class_numbers(source.client, target.client)
        skipped = await _uploads_in(source.client)
        files = Files(env, router, ROOT, umask=0).as_s3()
        copier = ShardCopier(files, numbers, skipped, progress or Progress())
        return cls(router, record, source, target, copier)

    async def begin(self, before: Move | None) -> None:
        attempt = max(self.record.attempt, before.attempt + 1 if before else 0)
        first = replace(self.record, attempt=attempt)
        self.record = await switching.store(self._router, before, first)

    async def advance(self, stage: Stage) -> None:
        self.record = await switching.store(
            self._router, self.record, replace(self.record, stage=stage)
        )

    # -- before the decision

    async def check(self, keep_secret: KeepSecret | None) -> None:
        """Raise Failure if the move cannot succeed."""
        source, root = self._source, self.record.source
        if why := await crossings.why_unusable(source.client, root):
            raise crossings.unusable(root, why)
        names = await checks.places_of(self._router, root)
        await checks.must_be_movable(self._router, source, root)
        inside = await checks.volumes_in(source.client, root)
        await checks.must_allow_region(self._target.client, list(inside.values()))
        parts = await buckets.parts_of(self._router, root, names, with_versions=True)
        self.record = replace(self.record, buckets=tuple(parts))
        uses = [(inside[b""].files_used, inside[b""].bytes_used)]
        for part in parts:
            uses.append(await checks.use_of(source, buckets.old_versions(self.record, part)))
        self._progress.all_files, self._progress.all_bytes = map(sum, zip(*uses, strict=True))
        roots = {one.inode for one in inside.values()}
        credentials.must_be_issuable(
            await credentials.of_volumes(source.client, roots), keep_secret
        )

    async def check_space(self) -> None:
        await checks.must_have_space(self._target.client, self._progress.all_bytes)

    async def copy(self) -> None:
        """Return when the copy is durable, equal to the source, and read-only like it."""
        source, target = self._source, self._target
        with _filling(self.record.shard):
            await self._make_root()
            record = self.record
            copy = IncrementalCopy(self._copier, record.path, record.source, record.target)
            await self._copy_ahead(copy)
        self._progress.begin("waiting for writers")
        self._held_at = self._clock.monotonic()
        await source.hold(record.source, record.attempt, Hold.READ_ONLY)
        await self._buckets.hold(record)
        self._copier.skip_uploads(await _uploads_in(source.client))
        with _filling(record.shard):
            await copy.finish()
            await self._set_limits()
            self._successors = await comparing.with_identities(self._router, copy.successors())
            await self._buckets.copy(record, self._successors)
        await target.hold(record.target, record.attempt, Hold.READ_ONLY)
        locked = await self._locks_left()
        self._progress.left_open = (*locked, *await open_files(self._router, record.source))
        await checks.must_be_movable(self._router, source, record.source)
        await self._must_have_same_buckets()
        await source.hold(record.source, record.attempt, Hold.READ_ONLY, confirms=True)
        await target.hold(record.target, record.attempt, Hold.READ_ONLY, confirms=True)
        await target.mark(record.target, COMPARED)

    async def _locks_left(self) -> list[str]:
        """Return lines about the locks that stay in the old copy. Raises Failure unless forced."""
        if self.ignores_locks:
            return await locks.holders(self._router, self.record.source)
        await locks.must_have_none(self._router, self.record.source, patience_s=_UNLOCK_S)
        return []

    async def _copy_ahead(self, copy: IncrementalCopy) -> None:
        """Make passes while they get much shorter. An open editor would abort the move later."""
        last_s = math.inf
        for _ in range(_PASSES_MAX):
            began_at = self._clock.monotonic()
            copied = await copy.update()
            took_s = self._clock.monotonic() - began_at
            if not copied or not SHORT_PASS_S < took_s < last_s / 2:
                break
            last_s = took_s
        for _ in range(EDITOR_LOOKS):
            if not (name := await checks.edited_file(self._source.client, self.record.source)):
                return
            self._progress.begin(f"waiting until {quoted(name)} is closed in the editor")
            await self._clock.sleep(EDITOR_LOOK_S)

    async def _must_have_same_buckets(self) -> None:
        """Otherwise old versions would stay behind, or arrive under the keys of another path."""
        router, root = self._router, self.record.source
        names = await checks.places_of(router, root)
        parts = await buckets.parts_of(router, root, names, with_versions=True)
        if tuple(parts) != self.record.buckets:
            text = "a bucket's versioning, or the volume's path in a bucket, has changed meanwhile"
            raise refusal(f"{text}: repeat the command")

    async def _make_root(self) -> None:
        target, record, files = self._target, self.record, self._target.files()
        parent = ROOT_INODE if record.shard else await target.folder(record.source)
        root = (await files.make_directory(parent, base_name(record.new_path), 0o700)).inode
        await target.mark(root, INCOMPLETE)
        await files.commit()
        self.record = await switching.store(self._router, record, replace(record, target=root))
        await quota_trees.set_quota(target, record.new_path, None, None)

    async def _set_limits(self) -> None:
        """Quotas come after the files, which may exceed them or have links across their borders."""
        source, root, own_path = self._source, self.record.source, self.record.new_path
        for quota in await quota_trees.all_quotas(source):
            if quota.state != QuotaState.IN_FORCE and not (quota.bytes_max or quota.files_max):
                continue  # it is being removed, or is the temporary one of a rename
            if (path := await path_below(source.client, root, quota.inode)) is not None:
                limits = quota.bytes_max, quota.files_max
                await quota_trees.set_quota(self._target, own_path + path, *limits)
        for step in (VolumeStep.BEGIN, VolumeStep.FINISH):  # no link leads out, so it needs no walk
            await self._router.cluster_call(SetVolume(self.record.target, step))
        for path, one in (await checks.volumes_in(source.client, root)).items():
            is_default = one.retained_max == RETAINED_PER_QUOTA * one.bytes_max
            retained = None if is_default else one.retained_max
            terms = volumes.Terms(retained=retained, region=one.region or None)
            if one.is_ready:
                await volumes.set_up(self._target, own_path + path, terms)
        days = await days_of(self._files, root)
        parent = (await checks.places_of(self._router, root))[-1].parent
        above = self.record.target if self.record.shard else parent
        if days != await days_of(self._files, above):
            await self._router.cluster_call(SetKeep(self.record.target, days, ROOT))

    async def _tops(self) -> Pair:
        old = await self._files.attributes(self.record.source)
        return Pair(self.record.path, old, await self._files.attributes(self.record.target), 0)

    # -- after it

    async def finish(self, keep_secret: KeepSecret | None) -> Move:
        record = self.record
        if await leftovers.is_lost(self._router, record):
            raise _lost_copy(record)
        if record.stage is Stage.SWITCHING:
            await self._switch()
            await self.advance(Stage.SWITCHED)
        await self._target.hold(record.target, record.attempt, Hold.NONE)
        if self._held_at is not None:
            self._progress.read_only_s = self._clock.monotonic() - self._held_at
        await self._reissue(keep_secret)
        await self._source.hold(record.source, record.attempt, Hold.OLD_COPY)
        await self.advance(Stage.DONE)
        return self.record

    async def _switch(self) -> None:
        record, router = self.record, self._router
        self._progress.begin("switching")
        await self._must_have_unchanged_copy()
        successors = self._successors or await comparing.successors(self._files, await self._tops())
        records = RecordMover(router, successors)
        await self._buckets.put_in_place(record, successors)
        if not await switching.is_in_use(router, record, record.target):
            names = await checks.places_of(router, record.source)
            for part in await buckets.parts_of(router, record.source, names, with_versions=False):
                await self._buckets.move_uploads(record, part, successors)
        await self._target.mark(record.target, b"")
        await switching.exchange(router, record, record.source, record.target)
        await self._source.mark(record.source, MOVED)
        await self._buckets.follow(record, successors)
        await records.follow()
        await records.follow_audit()
        detail = f"from shard {shard_of(record.source)} to shard {record.shard}"
        event = Event(0, "volume-move", inode=record.target, detail=detail)
        id = record.attempt.to_bytes(8)
        await self._target.client.cluster_call(RecordEvents(id, "dfs volume move", (event,)))

    async def _must_have_unchanged_copy(self) -> None:
        """Files are paired by their names, so a share could otherwise get another file."""
        record = self.record
        if await leftovers.has_been_in_use(self._router, record):
            text = "shard 0 is older than this move, whose copy has been in use"
            raise refusal(f"{text}: see docs/operate/shards.md")
        if not await self._buckets.has_copies(record):
            await moves.confirm(self._router, record)
            await self._target.mark(record.target, INCOMPLETE)
            raise _lost_copy(record)

    async def _reissue(self, keep_secret: KeepSecret | None) -> None:
        source, target = self._source, self._target
        inside = await checks.volumes_in(source.client, self.record.source)
        paths = {one.inode: path for path, one in inside.items()}
        found = await credentials.of_volumes(source.client, paths)
        credentials.must_be_issuable(found, keep_secret)
        top = Tree(target.client, ROOT, self.record.target)
        for one in found:
            assert keep_secret is not None
            volume = await top.find(paths[one.credential.volume] or b"/")
            await credentials.reissue(source, target, one, volume.inode, keep_secret)
