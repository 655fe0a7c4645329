"""The operator's limit on how long shared caches may keep a public answer."""

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.files.records.cache_limit import NAME, CacheLimit
from dfs.runtime import Env


class CacheLimits:
    def __init__(self, env: Env, client: Client) -> None:
        self._client = client
        self._settings = Documents(env, client, CacheLimit, "settings")

    async def seconds(self) -> int | None:
        """None: there is no limit."""
        stored = await self._settings.read(NAME)
        return None if stored is None else stored.seconds

    async def set(self, seconds: int | None) -> None:
        now_ns = self._client.now_ns()
        await self._settings.put(NAME, lambda old: (old or CacheLimit()).changed(seconds, now_ns))

    async def note_shortened(self, inode: int, *, old_s: int, new_s: int = 0) -> None:
        """Call it before the time of a link or bucket changes, so that erasures can report it."""
        if new_s < old_s:
            now_ns = self._client.now_ns()
            await self._settings.put(
                NAME, lambda old: (old or CacheLimit()).with_leftover(inode, old_s, now_ns)
            )
