"""Starting uploads through the REST API, and request bodies that stall."""

from typing import Any

import trio

from dfs.net.http.connection import PIECE_BYTES
from dfs.runtime import Buffer
from tests.gateway.web.site import Body, User

INITIATE = "files/upload/initiate"


class Stalling(Body):
    """A body that stops after its first bytes, until it is told to go on."""

    def __init__(self, data: bytes) -> None:
        super().__init__(data)
        self.stalls, self.goes_on, self._has_begun = trio.Event(), trio.Event(), False

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        if not self._has_begun:
            self._has_begun = True
            return await super().read(2)
        self.stalls.set()
        await self.goes_on.wait()
        return await super().read(most_bytes)


def new(folder: str, size: int, name: str = "a", **more: Any) -> dict[str, Any]:
    return {"file_name": name, "file_size": size, "parent_folder_id": folder, **more}


async def begin(user: User, folder: str, size: int, name: str = "a") -> str:
    return "files/upload/" + str(
        (await user.good("POST", INITIATE, new(folder, size, name)))["upload_id"]
    )
