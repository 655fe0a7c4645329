"""A simulated site with a search process."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from urllib.parse import urlencode

import trio

from dfs.gateway.search import process
from dfs.gateway.search.engine import Engine
from tests.gateway.web.site import Site, User, on_site

RESTED_S = 5


async def start_process(site: Site, engine: Engine, name: str = "search") -> None:
    settings, wanted = site.scene.cluster.client_config(), process.Wanted(engine, f"{name}:7020")

    async def main(env, task_status=trio.TASK_STATUS_IGNORED) -> None:
        await process.run(env, settings, wanted, trio.Event(), task_status=task_status)

    await site.scene.world.start(name, main)


def searching(tmp_path: Path, engine: Engine, work: Callable[[Site], Awaitable[None]]) -> None:
    async def both(site: Site) -> None:
        await start_process(site, engine)
        await work(site)
        site.scene.world.crash("search")

    on_site(tmp_path, both)


async def rest(site: Site) -> None:
    await site.mount.commit()
    await site.scene.clock.sleep(RESTED_S)


def find(**query) -> str:
    """The address of an exact search."""
    return f"find?{urlencode(query, doseq=True)}"


async def all_pages(user: User, field: str = "file_name", **query) -> list[str]:
    """That field of all hits of an exact search, sorted. It has to be complete."""
    found = []
    while True:
        page = await user.good("GET", find(**query))
        assert page["complete"], query
        found += (one[field] for one in page["files"])
        if page["next_cursor"] is None:
            return sorted(found)
        query["cursor"] = page["next_cursor"]
