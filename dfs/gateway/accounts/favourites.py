"""The files that people have marked: `favourites/UID` lists their identities.

So a favourite follows its file through saves and renames. It gives no right to the file.
"""

from collections.abc import Container

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env


class Favourites:
    """Everybody's favourites, the latest first."""

    def __init__(self, env: Env, client: Client) -> None:
        self._documents = Documents(env, client, tuple[int, ...], "favourites")

    async def of(self, uid: int) -> tuple[int, ...]:
        return await self._documents.read(str(uid)) or ()

    async def add(self, uid: int, identity: int) -> None:
        await self._documents.put(
            str(uid), lambda old: tuple(dict.fromkeys((identity, *(old or ()))))
        )

    async def remove(self, uid: int, identities: Container[int]) -> None:
        await self._documents.change(
            str(uid), lambda old: tuple(one for one in old if one not in identities)
        )

    async def remove_all(self, uid: int) -> None:
        await self._documents.remove(str(uid))
