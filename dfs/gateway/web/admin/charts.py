"""The cluster's figures of the last week, and their charts.

One gateway takes a `Sample` every five minutes, if there is an administrator. `samples/DAY` has
those of a day, counted from 1970.
"""

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import NamedTuple

from dfs.admin.formatting import duration
from dfs.admin.overview import Overview, look
from dfs.client import classes
from dfs.client.shards.isolation import in_each_shard
from dfs.files.documents import Documents
from dfs.gateway.common.election import Turn
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.web.admin.frame import Root
from dfs.gateway.web.pages import size_text
from dfs.gateway.web.parts import Parts
from dfs.tasks.periodic import Periodic

EVERY_S, DAY_S, DAYS = 300, 86_400, 7
COUNTED_EVERY_S = 3600  # the leader walks through all chunks for the savings
WIDTH, HEIGHT, POINTS = 300, 70, 150


class Sample(NamedTuple):
    """Bytes on the disks, and saved by packing. The others grow while one master leads."""

    time_s: int
    used: int
    saved: int
    served: int
    repaired: int


class Chart(NamedTuple):
    """`points` are those of an SVG polyline in `WIDTH` by `HEIGHT`."""

    title: str
    now: str
    about: str
    points: str


def sample_of(view: Overview, now_s: int, saved: int) -> Sample:
    moved = (view.repair.client_bytes, view.repair.copied_bytes) if view.repair else (0, 0)
    # A server that has not counted its files yet most likely has large disks of its own.
    held = (one.used_bytes if one.held_bytes is None else one.held_bytes for one in view.servers)
    return Sample(now_s, sum(held), saved, *moved)


class Samples:
    """Takes samples, and reads them."""

    def __init__(self, parts: Parts) -> None:
        self._parts, self._env = parts, parts.env
        self._days = Documents(parts.env, parts.client, tuple[Sample, ...], "samples")
        self._turn = Turn.of(parts.env, parts.client, "samples", 4 * EVERY_S)
        self.job = Periodic(parts.env, "chart-samples", self._take_if_needed, lambda: EVERY_S)

    async def all(self, shard: int = 0) -> list[Sample]:
        return sorted([one async for _, day in self._days.in_shard(shard).each() for one in day])

    async def _take_if_needed(self) -> None:
        accounts = await self._parts.accounts.all()
        if any(one.role == "admin" for one in accounts) and await self._turn.take():
            await in_each_shard(self._parts.client, self.take)

    async def take(self, shard: int = 0) -> None:
        client, days = await self._parts.client.client_in(shard), self._days.in_shard(shard)
        now_s = self._env.clock.wall_ns() // 10**9
        view, day = await look(Root(client)), now_s // DAY_S
        last = (await days.read(str(day)) or (Sample(0, 0, 0, 0, 0),))[-1]
        saved = last.saved
        if last.time_s // COUNTED_EVERY_S != now_s // COUNTED_EVERY_S:
            uses = (await classes.listed(client, counts=True)).uses
            saved = max(
                0, sum(view.status.copies * one.plain_bytes - one.stored_bytes for one in uses)
            )
        await days.put(str(day), lambda old: (*(old or ()), sample_of(view, now_s, saved)))
        time = SteadyTime(client)
        for name in await days.names():
            if int(name) > day or await time.has_passed((int(name) + DAYS + 1) * DAY_S * 10**9):
                await days.remove(name)


def charts_of(samples: Sequence[Sample]) -> list[Chart]:
    """Return the charts of at least one sample. Pure."""

    def rates(counter: Callable[[Sample], int]) -> list[tuple[int, float]]:
        pairs = ((counter(a), counter(b), a.time_s, b.time_s) for a, b in pairwise(samples))
        found = [
            (end, (b - a if b >= a else b) / (end - start))
            for a, b, start, end in pairs
            if end > start
        ]
        return found or [(samples[0].time_s, 0)]

    return [
        line_chart("Held by dfs, with copies", [(one.time_s, one.used) for one in samples]),
        line_chart("Saved by packing", [(one.time_s, one.saved) for one in samples]),
        line_chart("Traffic of clients", rates(lambda one: one.served), "/s"),
        line_chart("Repair", rates(lambda one: one.repaired), "/s"),
    ]


def line_chart(
    title: str, values: Sequence[tuple[int, float]], unit: str = "", *, top: int = 0
) -> Chart:
    """`top` is the value at the upper edge. By default that is a little above the highest."""
    start, span, most = (
        values[0][0],
        values[-1][0] - values[0][0],
        max(value for _, value in values),
    )
    heights = dict[int, float]()  # the highest in each column, so that no peak is lost
    for time_s, value in values:
        column = (time_s - start) * POINTS // max(1, span)
        heights[column] = max(value, heights.get(column, 0))
    heights.setdefault(POINTS, values[-1][1])
    scale = max(top, most) if top else (most or 1) / 0.9
    points = (
        f"{at * WIDTH / POINTS:.0f},{HEIGHT * (1 - value / scale):.1f}"
        for at, value in heights.items()
    )
    about = (
        f"at most {size_text(round(most))}{unit} in {duration(span)}" if span else "no history yet"
    )
    return Chart(title, size_text(round(values[-1][1])) + unit, about, " ".join(points))
