"""Passes a program's changes of names and extended attributes on, after the guards.

The guards are S3's rules (`dfs.files.s3_rules`), files' own keys (`fuse.handlers.own_keys`), and
the kernel's link counts (`fuse.coherence.name_races`). Most names concern none of them:
`Backend.is_plain` says so by one look-up. A new guard has to be added there, too.
"""

from collections.abc import Awaitable, Callable

import pyfuse3

from dfs.files.s3_rules import S3Rules
from dfs.messages.metadata import Answer
from dfs.messages.operations import Rename, Unlink
from fuse.backend import Backend
from fuse.callers import caller_credentials
from fuse.coherence.name_races import NameRaces
from fuse.handlers.own_keys import OwnKeys

Perform = Callable[[caller_credentials.Change, pyfuse3.RequestContext], Awaitable[Answer]]


class Changes:
    """Checks and performs one mount's changes. `s3` has the rules for root, and for others."""

    def __init__(
        self,
        backend: Backend,
        s3: tuple[S3Rules, S3Rules],
        own_keys: OwnKeys,
        races: NameRaces,
        perform: Perform,
    ) -> None:
        self._perform = perform
        self._backend, self._s3, self._own_keys, self._races = backend, s3, own_keys, races

    async def unlink(self, unlink: Unlink, ctx: pyfuse3.RequestContext) -> None:
        place = unlink.parent, unlink.name
        if self._backend.is_plain(*place):
            await self._perform(unlink, ctx)
            return
        await self._own_keys.vacating(place)
        with self._races.removing(ctx.pid, place):
            await self.perform(unlink, ctx)

    async def rename(self, rename: Rename, ctx: pyfuse3.RequestContext) -> None:
        is_plain, directory = self._backend.is_plain, rename.parent
        is_simple = directory == rename.new_parent and not self._own_keys.has_vacated
        if is_simple and is_plain(directory, rename.name) and is_plain(directory, rename.new_name):
            await self._perform(rename, ctx)
            return
        with self._races.removing(ctx.pid, (rename.new_parent, rename.new_name)):
            async with self._own_keys.renaming(rename, ctx.pid):
                await self.perform(rename, ctx)

    async def perform(
        self, operation: caller_credentials.Change, ctx: pyfuse3.RequestContext
    ) -> Answer:
        """Carry out a change, unless S3's rules forbid it."""
        await self._s3[ctx.uid != 0].check(operation)
        return await self._perform(operation, ctx)
