"""Makes thumbnails with `thumbnail_worker`, two at a time, and caches the latest ones."""

from __future__ import annotations

from collections import OrderedDict

from dfs.client import origin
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
        self._workers = Workers(env, "dfs.gateway.web.thumbnail_worker", AT_ONCE)
        self._kept: OrderedDict[tuple[Stamp, int], bytes] = OrderedDict()
        self._kept_bytes = 0

    async def of(self, files: Files, picture: Attributes, size: int) -> bytes:
        """Return a WebP with sides of at most `size`; b"" if the file is no picture for us."""
        key = (picture.inode, version_of(picture, promotions_of(files.client))), size
        origin.note_read(picture.inode)
        if key in self._kept:
            self._kept.move_to_end(key)
            return self._kept[key]
        if self._workers.turns.statistics().tasks_waiting >= WAITING_MAX:
            text = "Too many thumbnails are wanted."
            raise errors.WebError(503, "busy", text, "Try again in a moment.", headers=errors.RETRY)
        async with self._workers.turns:
            if key not in self._kept:
                data = await start_of(files, picture.inode, PICTURE_MAX_BYTES)
                self._keep(key, await self._workers.output(data, THUMBNAIL_MAX_BYTES, size))
            return self._kept[key]

    def _keep(self, key: tuple[Stamp, int], thumbnail: bytes) -> None:
        if key not in self._kept:
            self._kept[key] = thumbnail
            self._kept_bytes += len(thumbnail) + ENTRY_BYTES
        while self._kept_bytes > KEPT_BYTES:
            self._kept_bytes -= len(self._kept.popitem(last=False)[1]) + ENTRY_BYTES
