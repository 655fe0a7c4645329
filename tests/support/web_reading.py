"""Reading back names, contents and statuses through the REST API."""

from typing import Any

from dfs.layout import CONTENTS_MAX_BYTES
from tests.client.scene import pattern
from tests.gateway.web.site import User

LARGE = pattern(CONTENTS_MAX_BYTES + 1000)


async def names(user: User, folder: str) -> list[str]:
    return [
        one["file_name"] for one in (await user.good("GET", f"files/{folder}/children"))["files"]
    ]


async def read(user: User, path: str) -> bytes:
    answer = await user.ask("GET", path)
    assert answer.status == 200, answer
    return answer.data


async def status(user: User, method: str, target: str, body: Any = b"", **headers: str) -> int:
    return (await user.ask(method, target, body, **headers)).status
