"""`dfs.client.erasure` for all shards: each erases its own paths, under the same id.

All shards take part, since gateways may have left records or copies in any. Those in shard 0 name
files of other shards, so the command asks these which of them are erased. Plans and reports are
merged, and need all shards to answer.

Nobody knows at which path a removed or detached volume has been. So these are named, and a client
that is narrowed to their shard erases them by their paths in that shard's own inode 1. What a
move has left behind is erased with the volume's own files (`old_copies`).
"""

import errno
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from dfs.client import Client, erasure, snapshots
from dfs.client.paging import entries_of
from dfs.client.shards import places
from dfs.client.shards.clients import naming_shard
from dfs.client.shards.old_copies import OldCopies, Twin
from dfs.client.shards.places import Places
from dfs.client.trash import TrashCan
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.messages.common import ROOT
from dfs.messages.erasure import (
    FOUND_MAX,
    Amount,
    Asked,
    Elsewhere,
    Erased,
    ErasurePlan,
    ErasureReport,
    FindErased,
    KeptFile,
    Outcome,
    Place,
    PlaceReport,
    PlanErasure,
    Reference,
    names_in,
)
from dfs.rules.levels import ERASED_INODES
from dfs.rules.namespace.shard_inodes import shard_of

NAMED_MAX = 10
_Parts = dict[Client, PlanErasure]  # shard 0 first
_SUMS = ("present_names", "trash_names", "records", "earlier_count", "kept_count")


class Erasing:
    """One erasure, from its plan to its beginning. Both steps raise Failure."""

    def __init__(self, client: Client, asked: PlanErasure) -> None:
        self._client, self._asked = client, asked
        self._parts: dict[Client, tuple[PlanErasure, ErasurePlan]] = {}
        self._twins: list[Twin] = []

    async def plan(self) -> ErasurePlan:
        clients, asked = await self._client.clients(), self._asked
        if len(clients) == 1:
            self._parts = {clients[0]: (asked, await erasure.plan(clients[0], asked))}
            return self._parts[clients[0]][1]
        known, plans, in_old_copies = await Places.of(self._client), [], list[bytes]()
        old_copies = await OldCopies.of(self._client, known)
        if refusal := old_copies.refusal(asked.paths):
            return ErasurePlan(Amount(), refusal=refusal)
        paths, twins = await self._paths_by_shard(known), list(old_copies.twins(asked.paths))
        self._twins = twins
        for twin in twins:
            paths[twin.shard].append(twin.own_path)
        parts = {shard: replace(asked, paths=tuple(paths[shard.shard])) for shard in clients}
        for shard, part in (await self._with_references(parts)).items():
            self._parts[shard] = part, (plan := await _plan_of(shard, part))
            own = [twin for twin in twins if twin.shard == shard.shard]
            in_old_copies += (twin.path for twin in own if twin.own_path not in plan.missing)
            missing = [path for path in plan.missing if all(path != one.own_path for one in own)]
            plans.append(await _with_paths(replace(plan, missing=tuple(missing)), shard, known))
        merged = _merged_plan(plans)
        return replace(merged, missing=tuple(p for p in merged.missing if p not in in_old_copies))

    async def _with_references(self, parts: _Parts) -> _Parts:
        """Add to each part what the other shards have found."""
        home, *others = parts
        erased, after = dict[Reference, None](), None
        listing = replace(parts[home], elsewhere=Elsewhere())
        while page := (await _plan_of(home, replace(listing, after=after))).references:
            after = page[-1]
            erased |= dict.fromkeys(await self._erased_objects(page))
            for shard in others:
                if own := tuple(one for one in page if _concerns(one, shard.shard)):
                    judged = await _plan_of(shard, replace(parts[shard], references=own))
                    erased |= dict.fromkeys(judged.references)
        first = replace(parts[home], elsewhere=Elsewhere(tuple(erased)))
        found = Elsewhere(staged=(await _plan_of(home, first)).staged)
        return {home: first} | {shard: replace(parts[shard], elsewhere=found) for shard in others}

    async def _erased_objects(self, references: Sequence[Reference]) -> list[Reference]:
        """Return the objects at or below the paths. A bucket may reach over several shards."""
        objects = [one for one in references if one.asked == Asked.OBJECT]
        rests = defaultdict[int, list[bytes]](list)  # by directory, the paths from there
        for path in self._asked.paths if objects else ():
            at, names = self._client.root_inode, names_in(path)
            with ignoring(errno.ENOENT, errno.ENOTDIR):
                for depth, name in enumerate(names):
                    rests[at].append(b"/".join(names[depth:]) + b"/")
                    at = (await self._client.lookup(at, name)).inode
        return [one for one in objects if (one.name + b"/").startswith(tuple(rests[one.folder]))]

    async def _paths_by_shard(self, known: Places) -> Mapping[int, list[bytes]]:
        found = defaultdict[int, list[bytes]](list)
        for path in self._asked.paths:
            root = next((r for r, top in known.paths.items() if path.startswith(top + b"/")), 0)
            if root:
                path = await known.own_path(await self._client.client_of(root), root, path)
            found[shard_of(root)].append(path)
        return found

    async def begin(self, *, is_urgent: bool, uid: int, via: str) -> None:
        """If a shard fails, the same command can be repeated. So shard 0 begins first."""
        parts = {shard: asked for shard, (asked, _) in self._parts.items()}
        if len(parts) > 1:  # there may be new records, since the operator was asked
            await self._must_not_have_moved()
            parts = await self._with_references(parts)
        for shard, (_, plan) in self._parts.items():
            with naming_shard(shard):
                await erasure.begin(
                    shard, parts[shard], plan, is_urgent=is_urgent, uid=uid, via=via
                )

    async def _must_not_have_moved(self) -> None:
        """After a move, the planned paths would lead only to the old copy."""
        old_copies = await OldCopies.of(self._client, await Places.of(self._client))
        if refusal := old_copies.refusal(self._asked.paths):
            raise Failure(Code.CONFIG, refusal)
        if list(old_copies.twins(self._asked.paths)) != self._twins:
            text = "nothing was erased: a volume has moved meanwhile. Repeat the command"
            raise Failure(Code.CONFIG, text)


async def _plan_of(shard: Client, part: PlanErasure) -> ErasurePlan:
    with naming_shard(shard):
        return await erasure.plan(shard, part)


def _concerns(one: Reference, shard: int) -> bool:
    inode = one.identity or one.inode or one.folder
    return one.asked != Asked.OBJECT and (not inode or shard_of(inode) == shard)


async def _kept(kept: Sequence[KeptFile], shard: Client, known: Places) -> tuple[KeptFile, ...]:
    return tuple([replace(one, path=await known.path(shard, one.path)) for one in kept])


async def _with_paths(plan: ErasurePlan, shard: Client, known: Places) -> ErasurePlan:
    return replace(
        plan,
        kept=await _kept(plan.kept, shard, known),
        earlier_paths=tuple([await known.path(shard, path) for path in plan.earlier_paths]),
        missing=tuple([await known.path(shard, path) for path in plan.missing]),
        refusal=plan.refusal and f"shard {shard.shard}: {plan.refusal}",
    )


def _merged_plan(plans: Sequence[ErasurePlan]) -> ErasurePlan:
    merged = ErasurePlan(
        amount=sum((one.amount for one in plans), Amount()),
        snapshots=max(one.snapshots for one in plans),
        owners=dict(sum((Counter(one.owners) for one in plans), Counter[int]())),
        earlier_paths=tuple(path for one in plans for path in one.earlier_paths),
        kept=tuple(kept for one in plans for kept in one.kept),
        is_repeated=any(one.is_repeated for one in plans),
        refusal=next((one.refusal for one in plans if one.refusal), ""),
        missing=tuple(path for one in plans for path in one.missing),
        cached_until_ns=max(one.cached_until_ns for one in plans),
    )
    return replace(merged, **{name: sum(getattr(one, name) for one in plans) for name in _SUMS})


# -- reports


async def report(
    client: Client, id: str, *, with_files: bool = False, hurries: bool = False
) -> ErasureReport:
    """See `dfs.client.erasure.report`."""
    clients = await client.clients()
    holders = [one for one in clients if len(clients) > 1 and id in await _reports_of(one)]
    if not holders:
        return await erasure.report(clients[0], id, with_files=with_files, hurries=hurries)
    known, found = await Places.of(client), {}
    for shard in holders:
        own = await erasure.report(shard, id, with_files=with_files, hurries=hurries)
        found[shard.shard] = replace(own, kept=await _kept(own.kept, shard, known))
    merged = _merged_report(found)
    if not with_files:
        return merged
    old_copies = await OldCopies.of(client, known)
    more = [await _unplaced(shard, known, old_copies) for shard in clients[1:]]
    if kept := old_copies.kept_in_shard_0():
        text = "old copies of moved volumes were searched only by today's names: `dfs erase` takes"
        text += f" {', '.join(map(quoted, kept[:NAMED_MAX]))}" + ", …" * (len(kept) > NAMED_MAX)
        more.append(PlaceReport(Place.UNTRACEABLE, Outcome.OUT_OF_REACH, text))
    return replace(merged, places=(*merged.places, *filter(None, more)))


async def erased_among(client: Client, inodes: Sequence[int]) -> Erased:
    """See `FindErased`. A shard that is away is passed over, and changes the mark on its return."""
    found, mark = list[int](), 0
    for shard in await client.clients(lambda _: None):
        own = [one for one in inodes if shard_of(one) == shard.shard]
        if shard.level < ERASED_INODES:
            continue
        for start in range(0, len(own) or 1, FOUND_MAX):
            asked = FindErased(tuple(own[start : start + FOUND_MAX]))
            answer = await shard.cluster_call(asked, Erased)
            found += answer.inodes
            mark += 0 if start else answer.mark + 1
    return Erased(tuple(found), mark % 2**63)


async def reports(client: Client) -> list[ErasureReport]:
    """Return the reports of all erasures."""
    clients, by_id = await client.clients(), defaultdict[str, dict[int, ErasureReport]](dict)
    for shard in clients:
        for id, one in (await _reports_of(shard)).items():
            by_id[id][shard.shard] = one
    return [_merged_report(one) if clients[1:] else one[clients[0].shard] for one in by_id.values()]


async def _reports_of(shard: Client) -> dict[str, ErasureReport]:
    return {one.id: one async for one in erasure.reports(shard)}


def _merged_report(by_shard: Mapping[int, ErasureReport]) -> ErasureReport:
    """Each place has its worst outcome."""
    worst: dict[Place, PlaceReport] = {}
    for shard, own in by_shard.items():
        for one in own.places:
            if one.place not in worst or one.outcome > worst[one.place].outcome:
                is_open = one.outcome >= Outcome.KEPT
                worst[one.place] = (
                    replace(one, text=f"{one.text} (shard {shard})") if is_open else one
                )
    each = list(by_shard.values())
    return ErasureReport(
        id=each[0].id,
        begun_ns=min(one.begun_ns for one in each),
        amount=sum((one.amount for one in each), Amount()),
        places=tuple(worst[place] for place in Place if place in worst),
        kept=tuple(kept for one in each for kept in one.kept),
        kept_count=sum(one.kept_count for one in each),
        cleaning_ns=max(one.cleaning_ns for one in each),
        cached_until_ns=max(one.cached_until_ns for one in each),
    )


async def _unplaced(shard: Client, known: Places, old_copies: OldCopies) -> PlaceReport | None:
    """Name the volumes without a junction, also those in the shard's trash and snapshots.

    After an old dump of shard 0, the same holds for what a forgotten move has copied.
    """
    roots = await places.volume_roots(shard)
    names = list(roots)
    names += [one.lost.name async for one in TrashCan(shard, ROOT).below(b"/", recursive=False)]
    past = [snapshot.root for snapshot in (await snapshots.listed(shard)).snapshots]
    for root in past:
        names += [entry.name async for entry in entries_of(shard, root)]
    unplaced = [
        quoted(b"/" + name)
        for name in dict.fromkeys(names)
        if name and not name.startswith(places.OF_SERVICES) and roots.get(name) not in known.paths
    ]
    unplaced += map(quoted, await old_copies.forgotten_in(shard, (shard.root_inode, *past)))
    if not unplaced:
        return None
    text = f"removed or detached volumes were not searched: `dfs erase --shard {shard.shard}` takes"
    text += f" {', '.join(unplaced[:NAMED_MAX])}" + ", …" * (len(unplaced) > NAMED_MAX)
    return PlaceReport(Place.UNTRACEABLE, Outcome.OUT_OF_REACH, text)
