"""One rewind: it is planned and checked, and after a snapshot planned again and applied.

If the trash loses a file meanwhile, the failed steps are planned and applied once more. A last plan
then finds what still differs.
"""

import errno
import stat
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from typing import NamedTuple

from dfs.client import Client, origin
from dfs.errors import Code, Failure, ignoring, os_failure, quoted
from dfs.files.rewind import by_person, checks, to_snapshot
from dfs.files.rewind.applying import Applying
from dfs.files.rewind.by_person import Suspect
from dfs.files.rewind.cautions import Cautions
from dfs.files.rewind.contents import Restorer
from dfs.files.rewind.folder import Folder, RefusedError, time_text
from dfs.files.rewind.gateways import Gateways, turnover_of
from dfs.files.rewind.inquiry import Inquiry
from dfs.files.rewind.nodes import Node, Reason
from dfs.files.rewind.summary import (
    RewindSkip,
    RewindSummary,
    RewindWarning,
    foreseen,
    remaining,
    summarize,
    text_of,
)
from dfs.files.trees import Progress
from dfs.messages.audit import DEVICE_MARK, REWIND_MARK
from dfs.messages.common import Credentials
from dfs.messages.snapshots import BEFORE_REWIND, CreateSnapshot, Creating, Snapshot
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import join
from dfs.rules.namespace.rewinding import can_list
from dfs.rules.namespace.snapshot_inodes import is_history

NAMES_MAX = 500_000  # that differ; each takes about 2 KB of memory
CLOCKS_DIFFER_NS = 60 * 10**9  # so much of the future still counts as now


class Target(NamedTuple):
    """A snapshot's name, or a time. With both, the time counts in shards that lack the name.

    With `remove_only`, new files of other people stay.
    """

    snapshot: bytes | None = None
    time_ns: int | None = None
    suspect: Suspect | None = None
    remove_only: Callable[[int, int], bool] | None = None  # gets a uid and a time


@dataclass
class _Plan:
    time_ns: int
    snapshot: bytes | None = None
    nodes: list[Node] = field(default_factory=list)
    targets: dict[Client, int] = field(default_factory=dict)  # the snapshot's number by shard


class Rewind:
    """Its methods raise Failure, above all `RefusedError`. `limit` is for a summary's lists."""

    def __init__(self, folder: Folder, target: Target, gateways: Gateways, *, limit: int) -> None:
        if folder.files.client.rights is None:  # `gateways` keeps the versions of objects
            folder = replace(folder, files=folder.files.as_s3())
        self._folder, self._target, self._gateways, self._limit = folder, target, gateways, limit
        self._files, self._client = folder.files, folder.files.client
        self._admitted = 0
        self._shards: dict[Client, int] = {}  # the `targets` of the last plan

    async def preview(self) -> RewindSummary:
        """Return what `run` would do. Later calls keep to the snapshot that this one has chosen."""
        plan = await self._checked_plan()
        skipped = await self._folder.compute(foreseen, plan.nodes)
        return await self._summary(plan, plan.nodes, skipped, await self._warnings(plan))

    async def run(self, progress: Progress, on_snapshot: Callable[[str], None]) -> RewindSummary:
        """Call `preview` first. `on_snapshot` gets the name of the one that undoes the rewind."""
        undo = b""
        for shard, number in self._shards.items():  # R1
            taken = await _take_snapshot(shard, number, undo, self._files.caller)
            undo = undo or taken.name
            if taken.name != undo:  # undoing would give that shard the state of its older snapshot
                text = (
                    f"another shard has a snapshot {quoted(undo)} already, so nothing was rewound"
                )
                raise RefusedError("in_use", errno.EEXIST, f"{text}: try again")
        on_snapshot(text_of(undo))
        plan = await self._checked_plan()
        warnings = await self._warnings(plan)
        failed = await self._apply(plan.nodes, progress)
        done, tried = [node for node in plan.nodes if node not in failed], plan.nodes
        if again := await self._planned_again(failed):
            failed = await self._apply(again, progress)
            done += [node for node in again if node.changes and node not in failed]
            tried = [*tried, *(node for node in again if node.changes)]
        summary = await self._summary(plan, done, await self._remaining(tried), warnings)
        summary.undo_snapshot = text_of(undo)
        return summary

    async def _apply(self, nodes: list[Node], progress: Progress) -> Collection[Node]:
        """Return the nodes that have failed."""
        turnover = await self._folder.compute(turnover_of, nodes, self._folder.path)
        await self._gateways.prepare(turnover)
        leftovers = self._gateways.leftovers
        restorer = Restorer(self._folder, leftovers, self._gateways.record)
        applying = Applying(self._files, restorer, leftovers, progress)
        with origin.working_for(self._origin()):
            await applying.run(nodes)
        return applying.failed

    async def _planned_again(self, failed: Collection[Node]) -> list[Node]:
        """Return a new plan for the steps that have failed because the trash has lost a file.

        The rewind's own removals thin out the versions of a name. The plan finds another source.
        """
        if any(node.problem == Reason.LEFT_TRASH for node in failed):
            with ignoring(Code.ERRNO):
                nodes = (await self._plan()).nodes
                await self._folder.compute(checks.keep_to_steps_of, failed, nodes)
                await Inquiry(self._folder, self._gateways).restrict(nodes)
                return nodes
        return []

    async def _remaining(self, applied: list[Node]) -> list[RewindSkip]:
        """R10."""
        try:
            left = await self._plan()
            await Inquiry(self._folder, self._gateways).restrict(left.nodes)
        except Failure as failure:
            if failure.code is not Code.ERRNO:
                raise
            unchecked = RewindSkip(".", f"the result could not be checked: {failure.message}")
            return [unchecked, *await self._folder.compute(foreseen, applied)]
        return await self._folder.compute(remaining, applied, left.nodes)

    async def _warnings(self, plan: _Plan) -> list[RewindWarning]:
        cautions = Cautions(self._folder, self._gateways, plan.nodes, plan.time_ns)
        return await cautions.find(is_by_person=self._target.suspect is not None)

    async def _summary(
        self,
        plan: _Plan,
        nodes: list[Node],
        skipped: list[RewindSkip],
        warnings: list[RewindWarning],
    ) -> RewindSummary:
        about = nodes, plan.time_ns, plan.snapshot
        summary = await self._folder.compute(summarize, *about, limit=self._limit, skipped=skipped)
        summary.warnings = warnings
        return summary

    def _origin(self) -> origin.Origin:
        """The steps of a rewind are marked in the audit trail."""
        own = origin.current() or origin.Origin("", notes_reads=False, uid=self._files.caller.uid)
        address, mark, device = own.address.partition(DEVICE_MARK)
        return replace(own, address=address + REWIND_MARK + mark + device)

    # -- planning

    async def _checked_plan(self) -> _Plan:
        plan = await self._plan()
        await Inquiry(self._folder, self._gateways).check(plan.nodes, list(plan.targets))
        self._shards = plan.targets
        return plan

    async def _plan(self) -> _Plan:
        await must_be_possible(self._folder)
        self._must_be_past()
        folder = replace(self._folder, admit=self._admitting())
        if self._target.suspect is not None:
            return await self._plan_by_person(folder, self._target.suspect)
        plan = await self._plan_to_snapshot(folder)
        if self._target.remove_only is not None:
            await folder.compute(checks.spare_new_files, plan.nodes, self._target.remove_only)
        return plan

    def _must_be_past(self) -> None:
        time_ns, now_ns = self._target.time_ns or 0, self._client.now_ns()
        if time_ns > now_ns + CLOCKS_DIFFER_NS:
            text = f"{time_text(time_ns)} has not come yet: give a time before {time_text(now_ns)}"
            raise RefusedError("invalid", errno.EINVAL, text)

    def _admitting(self) -> Callable[[], None]:
        """Each plan takes the memory of the one before."""
        numbers = count(1)

        def admit() -> None:
            if (number := next(numbers)) > NAMES_MAX:
                text = f"more than {NAMES_MAX:,} names differ: rewind the folders in it one by one"
                raise RefusedError("too_large", errno.E2BIG, text)
            if number > self._admitted:
                self._admitted = number
                self._folder.admit()

        return admit

    async def _plan_to_snapshot(self, folder: Folder) -> _Plan:
        snapshot = await _chosen(folder, self._target)
        frozen = await folder.in_snapshot(snapshot)
        if frozen is None:
            text = f"the snapshot of {time_text(snapshot.taken_ns)} lacks this folder"
            remedy = "or it was closed to you then: choose a later time, or a folder above it"
            if len(self._client.shards) > 1:
                remedy += "; if its volume has moved to another shard since, copy from /.snapshots"
            raise RefusedError("no_history", errno.ENOENT, f"{text}, {remedy}")
        self._target = self._target._replace(snapshot=snapshot.name)
        nodes = await to_snapshot.plan(folder, snapshot, frozen)
        plan = _Plan(
            snapshot.taken_ns, snapshot.name, nodes, {await folder.shard(): snapshot.number}
        )
        for junction in [node for node in nodes if node.known.flags & JUNCTION]:
            if junction.place is not None and junction.frozen and junction.missed is None:
                is_planned = await self._plan_volume(folder, junction, plan)
                if not is_planned and snapshot.occasion != BEFORE_REWIND:
                    junction.problem = Reason.NO_SNAPSHOT
        return plan

    async def _plan_volume(self, folder: Folder, junction: Node, plan: _Plan) -> bool:
        """Returns False if the volume has no such snapshot."""
        path = join(folder.path, junction.path(target=False))
        volume = replace(folder, inode=junction.known.rdev, path=path)
        if not can_list(await self._client.attributes(volume.inode), self._files.caller):
            return True
        await must_be_possible(volume)
        found = await volume.snapshots()
        snapshot = _named(found, plan.snapshot) or _newest(found, self._target.time_ns or 0)
        frozen = None if snapshot is None else await volume.in_snapshot(snapshot)
        if snapshot is None or frozen is None:
            return False
        plan.nodes += await to_snapshot.plan(volume, snapshot, frozen, junction)
        plan.targets[await volume.shard()] = snapshot.number
        return True

    async def _plan_by_person(self, folder: Folder, suspect: Suspect) -> _Plan:
        began_ns, found = await by_person.audited_since_ns(folder), await folder.snapshots()
        if self._client.rights is not None:
            text = "a credential cannot read the audit trail: leave out --by, or use a web gateway"
            raise RefusedError("no_audit", errno.EACCES, text)
        if began_ns is None:
            text = "undoing one person's changes needs the audit trail of this folder"
            remedy = "rewind all changes instead, and ask the operator for `dfs audit on`"
            raise RefusedError("no_audit", errno.EOPNOTSUPP, f"{text}: {remedy}")
        since_ns = self._target.time_ns or (await _chosen(folder, self._target)).taken_ns
        plan = _Plan(max(since_ns, began_ns, folder.since_ns))
        plan.nodes = await by_person.plan(folder, suspect, plan.time_ns)
        before = _newest(found, plan.time_ns)
        plan.targets[await folder.shard()] = 0 if before is None else before.number
        for node in (one for one in plan.nodes if one.changes):
            plan.targets.setdefault(await self._client.client_of(node.known.inode), 0)
        return plan


async def must_be_possible(folder: Folder) -> None:
    found = await folder.files.attributes(folder.inode)
    if not stat.S_ISDIR(found.mode):
        text = "only a folder can be rewound: restore one of this file's versions instead"
        raise RefusedError("not_folder", errno.ENOTDIR, text)
    if is_history(folder.inode):
        text = "a snapshot cannot be changed: name the folder by its present path"
        raise RefusedError("invalid", errno.EROFS, text)
    if not can_list(found, folder.files.caller):
        raise os_failure(errno.EACCES, quoted(folder.path))


async def _take_snapshot(
    shard: Client, rewinds_to: int, name: bytes, caller: Credentials
) -> Snapshot:
    token = 1 + (int.from_bytes(shard.env.random.token(8)) >> 2)
    person = caller.uid if caller.actor is None else caller.actor
    asked, taken = CreateSnapshot(token, name, rewinds_to, max(0, person), shard.session), None
    while taken is None:
        taken = (await shard.cluster_call(asked, Creating)).snapshot
    return taken


def _named(found: Sequence[Snapshot], name: bytes | None) -> Snapshot | None:
    return next((one for one in found if one.name == name), None)


def _newest(found: Sequence[Snapshot], time_ns: int) -> Snapshot | None:
    """Snapshots of rewinds and alerts have the damage, so they are the last choice."""
    if time_ns % 10**9 == 0:  # listings show a snapshot's time in whole seconds
        time_ns += 10**9 - 1
    earlier = (one for one in found if one.taken_ns <= time_ns)
    return min(earlier, key=lambda one: bool(one.occasion), default=None)


async def _chosen(folder: Folder, target: Target) -> Snapshot:
    found = await folder.snapshots()
    if target.snapshot is not None:
        chosen = _named(found, target.snapshot)
        text = f"there is no snapshot {quoted(target.snapshot)} that you can use"
    else:
        chosen = _newest(found, target.time_ns or 0)
        text = f"the history that you can use does not reach {time_text(target.time_ns or 0)}"
    if chosen is not None:
        return chosen
    remedy = "it has no snapshot yet, so restore files from the trash"
    if found:
        remedy = f"give a time after {time_text(found[-1].taken_ns)}"
    elif await folder.are_snapshots_closed():
        remedy = "only root may use snapshots here, so ask an operator, or use the trash"
    raise RefusedError("no_history", errno.ENOENT, f"{text}: {remedy}")
