"""Makes thumbnails with `thumbnail_worker`, two at a time, and caches the latest ones."""

from dfs.caches.lru import LruCache
from dfs.client import file_use, origin
from dfs.files.content import start_of
from dfs.files.user_files import Files, Stamp
from dfs.gateway.common.mirror import promotions_of, version_of
from dfs.gateway.web import errors
from dfs.gateway.workers.pool import Workers
from dfs.messages.common import Attributes
from dfs.runtime import Env

AT_ONCE = 2
WAITING_MAX = 200
PICTURE_MAX_BYTES = 64 << 20
KEPT_BYTES = 32 << 20
THUMBNAIL_MAX_BYTES = 8 << 20
ENTRY_BYTES = 500  # what a cached thumbnail takes beside its bytes


class Thumbnails:
    """The thumbnails of one gateway. The caller checks that the principal may read the file."""

    def __init__(self, env: Env) -> None:
        self._workers = Workers(env, "dfs.gateway.web.previews.thumbnail_worker", AT_ONCE)
        self._kept = LruCache[tuple[Stamp, int], bytes](most_bytes=KEPT_BYTES)

    async def of(self, files: Files, picture: Attributes, size: int) -> bytes:
        """Return a WebP with sides of at most `size`; b"" if the file is no picture for us."""
        key = (picture.inode, version_of(picture, promotions_of(files.client, picture.inode))), size
        origin.note_read(picture.inode)
        if (thumbnail := self._kept.get(key)) is not None:
            return thumbnail
        if self._workers.turns.statistics().tasks_waiting >= WAITING_MAX:
            text = "Too many thumbnails are wanted."
            raise errors.WebError(503, "busy", text, "Try again in a moment.", headers=errors.RETRY)
        async with self._workers.turns:
            if (thumbnail := self._kept.get(key)) is None:
                with file_use.uncounted():
                    data = await start_of(files, picture.inode, PICTURE_MAX_BYTES)
                thumbnail = await self._workers.output(data, THUMBNAIL_MAX_BYTES, size)
                self._kept.put(key, thumbnail, len(thumbnail) + ENTRY_BYTES)
            return thumbnail
