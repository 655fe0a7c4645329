"""The registry of scenes and mutants, and steps that several scenes take."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from msgspec.structs import replace

from chunkserver.disk.format import DATA_OFFSET
from dfs.admin.health import mirror_health
from dfs.errors import Failure
from dfs.messages.trash import Eviction
from dfs.mirror.serving import Serving
from master.history.trash_limits import TrashLimits
from master.mirror import follower
from master.mirror.site import SiteKeeper
from tests.mirror.sites import MIB, SimSite, Sites, inode_at, write
from tests.simulation.taps import Taps
from tests.support.scenarios import content

Scene = Callable[[Sites], Awaitable[None]]
Plant = Callable[[Taps], None]
SCENES: dict[str, Scene] = {}
MUTANTS: dict[str, tuple[Scene, Plant]] = {}
DATA = content(1, MIB)


def rule(**mutants: Plant) -> Callable[[Scene], Scene]:
    def register(scene: Scene) -> Scene:
        SCENES[scene.__name__] = scene
        MUTANTS.update({name: (scene, plant) for name, plant in mutants.items()})
        return scene

    return register


def edit(function: Callable[..., Any], old: str, new: str) -> Plant:
    return lambda taps: taps.edit(function, old, new)


def skip(owner: Any, name: str) -> Plant:
    return lambda taps: taps.replace(owner, name, lambda *_, **__: None)


async def mirrored(sites: Sites, **options: Any) -> None:
    """The source gets one file, which the mirror has when this returns."""
    async with sites.a.client() as client:
        await write(client, b"file", DATA)
    await sites.b.follow(**options)
    await sites.until(lambda: sites.b.site.landed)


async def refusal(work: Awaitable[object]) -> Failure:
    with pytest.raises(Failure) as caught:
        await work
    return caught.value


async def codes(site: SimSite) -> set[str]:
    return {finding.code for finding in mirror_health.of_site(await site.status())}


def destroy_replicas(site: SimSite, handle: int) -> None:
    for server in site.cluster.storing:
        media = site.world.disk(server)
        for path in media.files("/disk-"):
            if "/replicas/" in path and path.endswith(f"{handle:016x}"):
                media.flip_bit(path, DATA_OFFSET)


async def first_handle(site: SimSite, path: bytes) -> int:
    async with site.client() as client:
        return (await client.chunk_map(await inode_at(client, path), 0, 1)).chunks[0].handle


def land_slowly(sites: Sites, command_s: float = 0.05) -> None:
    """One row at a time, and each command of the leader takes a moment."""

    async def slowly(commit: Callable[..., Any], keeper: SiteKeeper, command: object) -> Any:
        await sites.clock.sleep(command_s if keeper.site.is_landing else 0.05)
        return await commit(keeper, command)

    sites.taps.replace(follower, "ROWS_AT_ONCE", 1)
    sites.taps.around(SiteKeeper, "commit", slowly)


def with_rows(sites: Sites, change: Callable[[bytes, bytes | None], list[Any]]) -> None:
    """The source sends other rows from now on."""

    async def rows(read_rows: Callable[..., Any], serving: Serving, message: Any) -> Any:
        page = await read_rows(serving, message)
        return replace(page, rows=tuple(new for row in page.rows for new in change(*row)))

    sites.taps.around(Serving, "_rows", rows)
    sites.a.restart_link()


def short_of_space(sites: Sites, site: SimSite) -> list[bool]:
    """The site lacks space until the list is emptied."""
    is_short = [True]

    def shortage(real: Callable[..., Any], limits: TrashLimits) -> Eviction | None:
        is_meant = is_short and limits is site.cluster.leadership().trash.limits
        return Eviction.MASTERS_FULL if is_meant else real(limits)

    sites.taps.around(TrashLimits, "shortage", shortage)
    return is_short
