"""A simulated site with a search process."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from dfs.gateway.search import process
from dfs.gateway.search.engine import Engine
from tests.gateway.web.site import Site, on_site

RESTED_S = 5


def searching(tmp_path: Path, engine: Engine, work: Callable[[Site], Awaitable[None]]) -> None:
    async def both(site: Site) -> None:
        settings, wanted = site.scene.cluster.client_config(), process.Wanted(engine, "search:7020")

        async def main(env, task_status=trio.TASK_STATUS_IGNORED) -> None:
            await process.run(env, settings, wanted, trio.Event(), task_status=task_status)

        await site.scene.world.start("search", main)
        await work(site)
        site.scene.world.crash("search")

    on_site(tmp_path, both)


async def rest(site: Site) -> None:
    await site.mount.commit()
    await site.scene.clock.sleep(RESTED_S)
