"""Finds and removes the hidden files of gateways that were killed while they saved a file.

A hidden name has the hour in which it was made. Before a gateway makes the first one in a folder in
that hour, it commits a note `web-saving/HOUR-FOLDER`. So the sweep knows where to look, and
further files in that folder cost nothing.
"""

from __future__ import annotations

import errno
from collections.abc import Container

from dfs.client import Client
from dfs.errors import Failure
from dfs.files.acting import HIDDEN, Files, is_errno
from dfs.files.documents import Documents
from dfs.messages.common import ROOT
from dfs.runtime import Env

HOUR_NS = 3600 * 10**9
HOURS = 2  # after the beginning of its hour, a hidden name is in no request's use any more
NOTED_MAX = 10_000
TOKEN_BYTES = 8
PAGE = 1000


class Leftovers:
    """The folders in which gateways have made hidden names lately."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._files = env, Files(env, client, ROOT, lasts=True)
        self._notes = Documents(env, client, bool, "web-saving")
        self._noted: set[str] = set()

    async def new_name(self, folder: int) -> bytes:
        """Return a hidden name that is removed if it stays in that folder."""
        hour = self._env.clock.wall_ns() // HOUR_NS
        if (note := f"{hour}-{folder}") not in self._noted:
            await self._notes.add(note, True)
            if len(self._noted) >= NOTED_MAX:
                self._noted.clear()
            self._noted.add(note)
        return _prefix(hour) + self._env.random.token(TOKEN_BYTES).hex().encode()

    async def due(self, now_ns: int) -> list[str]:
        """Return the notes whose hour is long over."""
        last = now_ns // HOUR_NS - HOURS
        return [note for note in await self._notes.names() if int(note.split("-")[0]) <= last]

    async def remove(self, note: str, in_use: Container[bytes]) -> None:
        """Remove the hidden names of a note's hour and folder, and then the note."""
        hour, folder = map(int, note.split("-"))
        try:
            await self._clear(folder, _prefix(hour), in_use)
        except Failure as failure:
            if is_errno(failure, errno.EPERM):  # the folder cannot be changed for now
                return
            if not is_errno(failure, errno.ENOENT):
                raise
        await self._notes.remove(note)

    async def _clear(self, folder: int, prefix: bytes, in_use: Container[bytes]) -> None:
        after, ends = prefix, False
        while not ends and after.startswith(prefix):
            page, ends = await self._files.client.entries_after(folder, after, PAGE, b"")
            for entry in page:
                after = entry.name
                if after.startswith(prefix) and after not in in_use:
                    await self._files.unlink(folder, after)


def _prefix(hour: int) -> bytes:
    return HIDDEN + b"-%d-" % hour
