"""Starting jobs of the web gateway, and waiting for their end."""

from itertools import count
from typing import Any
from uuid import UUID

from tests.gateway.web.site import Site, User


class Jobs:
    """Begins jobs, and waits for their end."""

    def __init__(self, site: Site) -> None:
        self._site, self._numbers, self.last = site, count(1), ""

    def new(self) -> str:
        self.last = f"jobs/{UUID(int=next(self._numbers))}"
        return self.last

    async def do(self, user: User, do: str, *files: str, **more: str) -> Any:
        await user.good("PUT", self.new(), {"do": do, "files": files, **more})
        return await self.end(user)

    async def end(self, user: User) -> Any:
        for _ in range(200):
            if (job := await user.good("GET", self.last))["state"] != "running":
                return job
            await self._site.scene.clock.sleep(0.2)
        raise AssertionError(job)

    async def codes(self, user: User, do: str, *files: str, **more: str) -> list[str]:
        return [one["code"] for one in (await self.do(user, do, *files, **more))["failed"]]
