"""Makes thumbnails with `thumbnail_worker`, two at a time, and caches the latest ones."""

from __future__ import annotations

import logging
import os
import sys
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial
from typing import cast

import trio

from dfs.daemon import memory_budget
from dfs.files.content import Version
from dfs.files.user_files import Files, Stamp
from dfs.gateway.common.mirror import promotions_of, version_of
from dfs.gateway.web import errors
from dfs.gateway.web.confinement import NO_LIBHEIF, NO_SECCOMP
from dfs.gateway.web.thumbnail_worker import COMMAND
from dfs.messages.common import Attributes
from dfs.runtime import Env
from dfs.runtime.subprocesses import filtered

log = logging.getLogger(__name__)

AT_ONCE = 2
WAITING_MAX = 200
TIMEOUT_S = 30.0
PICTURE_MAX_BYTES = 64 << 20
KEPT_BYTES = 32 << 20
THUMBNAIL_MAX_BYTES = 8 << 20
ENTRY_BYTES = 500  # what a cached thumbnail takes beside its bytes
_REMEDIES = {
    NO_SECCOMP: "previews cannot be confined: install libseccomp2, and allow seccomp filters",
    NO_LIBHEIF: "HEIC pictures get no thumbnails: install libheif1",
}


class Thumbnails:
    """The thumbnails of one gateway. The caller checks that the principal may read the file."""

    def __init__(self, env: Env) -> None:
        self._env, self._turns = env, trio.Semaphore(AT_ONCE)
        self._kept: OrderedDict[tuple[Stamp, int], bytes] = OrderedDict()
        self._kept_bytes = 0

    async def of(self, files: Files, picture: Attributes, size: int) -> bytes:
        """Return a WebP with sides of at most `size`; b"" if the file is no picture for us."""
        key = (picture.inode, version_of(picture, promotions_of(files.client))), size
        if key in self._kept:
            self._kept.move_to_end(key)
            return self._kept[key]
        if self._turns.statistics().tasks_waiting >= WAITING_MAX:
            text = "Too many thumbnails are wanted."
            raise errors.WebError(503, "busy", text, "Try again in a moment.", headers=errors.RETRY)
        async with self._turns:
            if key not in self._kept:
                data = await start_of(files, picture.inode, PICTURE_MAX_BYTES)
                self._keep(key, await self._shrunk(data, size))
            return self._kept[key]

    async def _shrunk(self, data: bytearray, size: int) -> bytes:
        command = *COMMAND, str(size)
        return await output_of(self._env, command, data, THUMBNAIL_MAX_BYTES)

    def _keep(self, key: tuple[Stamp, int], thumbnail: bytes) -> None:
        if key not in self._kept:
            self._kept[key] = thumbnail
            self._kept_bytes += len(thumbnail) + ENTRY_BYTES
        while self._kept_bytes > KEPT_BYTES:
            self._kept_bytes -= len(self._kept.popitem(last=False)[1]) + ENTRY_BYTES


async def output_of(env: Env, command: Sequence[str], data: bytearray, most_bytes: int) -> bytes:
    """Run a preview's program with this process's import path. Returns b"" if it fails."""
    command = *command, *filter(os.path.isabs, sys.path)
    work = partial(filtered, command, cast(bytes, data), TIMEOUT_S, most_bytes)
    try:
        output = await env.run_blocking(work, "previews")
    except OSError as error:
        log.warning("%s: no process for a preview: %s", env.name, error)
        raise errors.internal() from None
    if output in _REMEDIES:
        log.warning("%s: %s", env.name, _REMEDIES[output])
        raise errors.WebError(415, "no_preview", "The server lacks a library.", "Its log names it.")
    return output


async def start_of(files: Files, inode: int, most_bytes: int) -> bytearray:
    """Return the first bytes of one version of a file. Raises EncryptedError."""

    def span(file: Attributes) -> tuple[int, int]:
        return 0, min(file.size_bytes, most_bytes)

    version = await Version.of(files, await files.open(inode), span)
    async with aclosing(version.content(*span(version.attributes))) as content:
        memory_budget.take(span(version.attributes)[1] * 9 // 8)
        found = bytearray()
        async for piece in content:
            found += piece
        return found
