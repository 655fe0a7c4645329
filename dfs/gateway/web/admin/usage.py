"""The page of `dfs usage`: who fills the cluster, and when it will be full."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from dfs.admin import disk_usage, usage, volumes
from dfs.client import Client
from dfs.client.shards.isolation import note_missed
from dfs.gateway.web.admin.charts import line_chart
from dfs.gateway.web.admin.frame import Page, Values, shard_client
from dfs.gateway.web.admin.people import team_paths
from dfs.gateway.web.call import Call
from dfs.gateway.web.pages import size_text
from dfs.messages.usage import UsageCount, UsageGroup, UsageProgress

FRESH_NS = 900 * 10**9  # an older count is shown while the leader makes the next one
BARS_MAX = 10


class Bars(NamedTuple):
    """A bar chart: the label and the bytes of each bar."""

    title: str
    bars: list[tuple[str, int]]
    total_bytes: int


def _bars(title: str, sizes: Iterable[tuple[str, int]], *, by_size: bool = True) -> Bars:
    bars = [bar for bar in sizes if bar[1]]
    if by_size:
        bars.sort(key=lambda bar: -bar[1])
    if rest := bars[BARS_MAX:]:
        bars[BARS_MAX:] = [(f"{len(rest)} more", sum(size for _, size in rest))]
    return Bars(title, bars, sum(size for _, size in bars))


def _plots(count: UsageCount, names: dict[int, str], teams: dict[int, str]) -> list[Bars]:
    """Return the charts that say something. `teams` has the folders of each team's group."""

    def sizes(
        groups: Iterable[UsageGroup], label: Callable[[UsageGroup], str]
    ) -> list[tuple[str, int]]:
        return [(label(group), group.size_bytes) for group in groups]

    by_volume = count.volumes if any(volume.key for volume in count.volumes) else ()
    by_team = [group for group in count.groups if group.key in teams]
    labelled = [(usage.volume_label(volume), volume) for volume in by_volume]
    plots = [
        _bars("By volume", sizes(by_volume, usage.volume_label)),
        _bars("By team folder", sizes(by_team, lambda group: teams[group.key])),
        _bars("By owner", sizes(count.owners, lambda one: usage.owner_label(one, names))),
        _bars("By storage class", sizes(count.classes, usage.class_label)),
        _bars("By time since the last change", sizes(count.ages, usage.age_label), by_size=False),
        _bars("In the trash", ((label, one.trash_bytes) for label, one in labelled)),
        _bars("Only in snapshots", ((label, one.snapshot_bytes) for label, one in labelled)),
    ]
    return [plot for plot in plots if plot.bars]


def _disks(found: UsageProgress) -> Values:
    """Return the table of what the disks are used for."""
    if found.disks is None:
        return {"parts": [], "remarks": [disk_usage.why_none(found)]}
    parts = disk_usage.parts(found.disks)
    return {
        "parts": parts,
        "held_bytes": sum(one.disk_bytes for one in parts),
        "bucket_bytes": sum(one.bucket_bytes for one in parts),
        "beside": disk_usage.beside_parts(found.disks),
        "remarks": disk_usage.remarks(found.disks, now_ns=found.samples[-1].at_ns),
    }


async def _owners(call: Call) -> dict[int, str]:
    names = {}
    for account in await call.parts.accounts.all():
        full_name = await call.parts.accounts.full_names.of(account.uid)
        names[account.uid] = f"{full_name} ({account.name})" if full_name else account.name
    return names


async def _teams(call: Call) -> dict[int, str]:
    paths: dict[int, list[str]] = {}
    for path, gid in sorted((await team_paths(call)).values()):
        paths.setdefault(gid, []).append(path)
    return {gid: ", ".join(some) for gid, some in paths.items()}


async def _with_paths(call: Call, shard: Client, count: UsageCount) -> UsageCount:
    """Give the volumes the paths that they have in the whole namespace."""
    return await usage.summed(call.parts.client, {shard: count}) if shard.shard else count


async def _usage(call: Call) -> Values:
    client = await shard_client(call)
    since_ns = client.now_ns() - FRESH_NS
    found = await usage.progress(client, since_ns, with_disks=True)
    used = [(sample.at_ns // 10**9, sample.used_bytes) for sample in found.samples]
    blocked = (one for one in await volumes.listed(call.parts.client, note_missed) if one.blocked)
    count = found.count and await _with_paths(call, client, found.count)
    is_old = found.count is None or found.count.began_ns < since_ns
    return {
        "progress": found,
        "is_counting": is_old or found.counted_disk_files is not None,
        "disks": _disks(found),
        "outlook": usage.outlook(found.samples, size_text),
        "chart": line_chart(
            "The disks as in df, including what other programs store there",
            used,
            top=found.samples[-1].total_bytes,
        ),
        "plots": _plots(count, await _owners(call), await _teams(call)) if count else [],
        "blocked": [(one.path.decode(errors="replace"), one.blocked) for one in blocked],
    }


PAGES = (Page("usage", "usage", _usage, {}, is_of_shard=True),)
