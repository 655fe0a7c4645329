"""Who fills the cluster, and when it will be full: for `dfs usage` and the administrators' page."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import astuple, replace

from dfs.admin.formatting import counted, human_bytes
from dfs.client.shards.places import Places
from dfs.errors import quoted
from dfs.messages.classes import UNLIMITED
from dfs.messages.usage import (
    AGES_DAYS,
    GetUsage,
    SpaceSample,
    TierUse,
    UsageCount,
    UsageGroup,
    UsageProgress,
)

if TYPE_CHECKING:
    from dfs.client import Client

DAY_NS = 86_400 * 10**9
TREND_DAYS = 14  # whole weeks, so that weekends do not tilt the line
TREND_DAYS_MIN = 0.25
HORIZON_DAYS = 3650
_AMOUNTS = ("files", "size_bytes", "trash_bytes", "snapshot_bytes", "waiting_bytes")


class Forecast(NamedTuple):
    """A straight line through the recent samples. `days_left` is None beyond the horizon."""

    bytes_per_day: int
    days_left: float | None


async def progress(client: Client, since_ns: int, *, with_disks: bool = False) -> UsageProgress:
    """Return the newest count. If it is older than that, the leader begins another."""
    request = GetUsage(since_ns, disks_since_ns=since_ns if with_disks else None)
    answer: UsageProgress = await client.cluster_call(request)
    return answer


async def fresh(client: Client, on_progress: Callable[[UsageProgress], None]) -> UsageProgress:
    """Return a count that has begun after this call."""
    since_ns = client.now_ns()
    while True:
        answer = await progress(client, since_ns)
        if answer.count is not None and answer.count.began_ns >= since_ns:
            return answer
        since_ns = min(since_ns, answer.samples[-1].at_ns)  # a new leader's clock may be behind
        on_progress(answer)


async def summed(client: Client, counts: Mapping[Client, UsageCount]) -> UsageCount:
    """Add up the counts of several shards. Volumes get their paths, and classes go by name."""
    places, volumes = await Places.of(client), []
    for shard, count in counts.items():
        volumes += [
            replace(one, name=await places.path(shard, one.name, one.key)) for one in count.volumes
        ]
    each = counts.values()
    return UsageCount(
        began_ns=min(count.began_ns for count in each),
        volumes=_added(volumes),
        owners=_added(one for count in each for one in count.owners),
        groups=_added(one for count in each for one in count.groups),
        classes=_added((one for count in each for one in count.classes), by_name=True),
        ages=tuple(
            sorted(_added(one for count in each for one in count.ages), key=lambda g: g.key)
        ),
        tiers=_added_tiers(one for count in each for one in count.tiers),
    )


def _added_tiers(tiers: Iterable[TierUse]) -> tuple[TierUse, ...]:
    found: dict[str, TierUse] = {}
    for one in tiers:
        if (so_far := found.get(one.name.lower())) is not None:
            pairs = zip(astuple(so_far)[1:], astuple(one)[1:], strict=True)
            one = TierUse(so_far.name, *(min(UNLIMITED, sum(pair)) for pair in pairs))
        found[one.name.lower()] = one
    return tuple(found.values())


def _added(groups: Iterable[UsageGroup], *, by_name: bool = False) -> tuple[UsageGroup, ...]:
    """Return one group for each key or name, the largest first."""
    found: dict[object, UsageGroup] = {}
    for one in groups:
        which = one.name if by_name else one.key
        if (so_far := found.get(which)) is not None:
            one = replace(so_far, **{f: getattr(so_far, f) + getattr(one, f) for f in _AMOUNTS})
        found[which] = one
    return tuple(sorted(found.values(), key=lambda one: -one.size_bytes))


def forecast(samples: Sequence[SpaceSample]) -> Forecast | None:
    """Return None if the samples cover too short a time."""
    now = samples[-1]
    recent = [one for one in samples if one.at_ns >= now.at_ns - TREND_DAYS * DAY_NS]
    days = [(one.at_ns - now.at_ns) / DAY_NS for one in recent]
    if -days[0] < TREND_DAYS_MIN:
        return None
    slope = round(statistics.linear_regression(days, [one.used_bytes for one in recent]).slope)
    free_bytes = now.total_bytes - now.used_bytes
    return Forecast(slope, free_bytes / slope if slope * HORIZON_DAYS > free_bytes else None)


def outlook(samples: Sequence[SpaceSample], size: Callable[[int], str] = human_bytes) -> str:
    """Return the used space and the forecast in words."""
    now, trend = samples[-1], forecast(samples)
    used = f"{size(now.used_bytes)} of {size(now.total_bytes)} are used."
    if trend is None:
        return f"{used} A forecast needs samples of {24 * TREND_DAYS_MIN:.0f} hours."
    if trend.days_left is None:
        return f"{used} At the recent rate the disks do not fill up."
    when = (
        f"in {counted(round(trend.days_left), 'day')}" if trend.days_left >= 1 else "within a day"
    )
    return f"{used} At {size(trend.bytes_per_day)} a day the disks are full {when}."


def volume_label(group: UsageGroup) -> str:
    if not group.key:
        return "(outside of volumes)"
    return quoted(group.name) if group.name else f"inode {group.key}"


def owner_label(group: UsageGroup, names: Mapping[int, str]) -> str:
    """`names` are those of the accounts, by uid."""
    if group.key < 0:
        return "(all others)"
    return names.get(group.key, f"uid {group.key}" if group.key else "root")


def class_label(group: UsageGroup) -> str:
    return group.name.decode() or f"class {group.key}"


def age_label(group: UsageGroup) -> str:
    if group.key == len(AGES_DAYS):
        return f"over {AGES_DAYS[-1]} days"
    if group.key == 0:
        return f"up to {counted(AGES_DAYS[0], 'day')}"
    return f"{AGES_DAYS[group.key - 1]} to {AGES_DAYS[group.key]} days"
