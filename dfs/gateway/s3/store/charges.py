"""Has old versions count against the quota under which their keys lie.

They are stored below `/.dfs-s3`, so their space is charged to a directory (`ChargeDirectory`): the
nearest one with a quota on the key's path, or else the bucket's. A gateway that dies between a
change and its charge leaves a wrong sum, which the next `recount` corrects.
"""

import errno
import stat
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable

import trio

from dfs.client import Client
from dfs.errors import ignoring
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.sections import Section, Sections, raw
from dfs.messages.common import Attributes
from dfs.messages.operations import ChargeDirectory
from dfs.messages.quotas import GetQuotas, Quotas
from dfs.rules.namespace.paths import HIDDEN

_NOBODY = 0  # as the holder of a charge


class Charges:
    """`files` are root's."""

    def __init__(self, files: Files, sections: Sections) -> None:
        self._files, self._sections = files, sections
        self._ancestries = AncestryFinder(files.client)
        self._changing = trio.Lock()

    async def add(self, section: Section, key: str, more_bytes: int) -> None:
        """`more_bytes` is negative for a version that is gone."""
        if more_bytes and (holder := await self._holder_of(section, key)):
            async with self._changing:
                await self._charge(holder, more_bytes)

    async def exempting[T](self, section: Section, key: str, work: Callable[[], Awaitable[T]]) -> T:
        """Do the work. If the quota refuses it, repeat it while old versions do not count.

        So a version can become current again, however full the quota is of other versions.
        """
        holder = await self._holder_of(section, key)
        if not holder:
            return await work()
        with ignoring(errno.EDQUOT):
            return await work()
        async with self._changing:
            charged = (await self._files.attributes(holder)).rdev
            await self._charge(holder, -charged)
            try:
                return await work()
            finally:
                with self._files.clearing_up():
                    await self._charge(holder, charged)

    async def clear(self, section: Section) -> None:
        await self._charge(section.top, -(await self._files.attributes(section.top)).rdev)

    async def recount(self, shard: Client, sections: list[Section]) -> None:
        """`sections` are all in the shard that have old versions."""
        quotas = [one async for one in _quotas_in(shard)]
        paths = [await self._ancestries.first(one) for one in quotas]
        above_quotas = {step.attributes.inode for path in paths for step in path}
        wrong = Counter[int]()
        for holder in (*quotas, *(section.top for section in sections)):
            with ignoring(errno.ENOENT):
                wrong[holder] = -(await self._files.attributes(holder)).rdev
        for section in (one for one in sections if one.top in wrong):
            holder = await self._holder_of(section, section.prefix)
            if holder or section.top in above_quotas:
                versions = await self._sections.directory(section, "versions")
                await self._count(versions, section.top, holder, wrong)
        for holder, more_bytes in wrong.items():
            if holder:
                await self._charge(holder, more_bytes)

    async def _count(self, versions: int, present: int, holder: int, sums: Counter[int]) -> None:
        """`present` is the bucket's directory with the same path as `versions`; 0 for none."""
        async for entry in self._files.anew().entries(versions):
            if stat.S_ISDIR(entry.attributes.mode):
                below = await self._directory(present, entry.name) if present else None
                inner = below.inode if below and below.quota == below.inode else holder
                await self._count(entry.attributes.inode, below.inode if below else 0, inner, sums)
            elif not entry.name.startswith(HIDDEN):
                sums[holder] += entry.attributes.allocated_bytes

    async def _holder_of(self, section: Section, key: str) -> int:
        holder, at = _NOBODY, section.top
        if quota := (await self._files.attributes(at)).quota:
            versions = await self._sections.directory(section, "versions")
            holder = _NOBODY if quota == (await self._files.attributes(versions)).quota else at
        for name in raw(key.removeprefix(section.prefix)).split(b"/")[:-1]:
            if (below := await self._directory(at, name)) is None:
                break
            at = below.inode
            holder = at if below.quota == at else holder
        return holder

    async def _directory(self, above: int, name: bytes) -> Attributes | None:
        found = await self._files.child(above, name)
        return found if found is not None and stat.S_ISDIR(found.mode) else None

    async def _charge(self, holder: int, more_bytes: int) -> None:
        if more_bytes:
            with ignoring(errno.ENOENT, errno.EROFS):
                await self._files.anew().perform(ChargeDirectory(holder, more_bytes))


async def _quotas_in(shard: Client) -> AsyncIterator[int]:
    page, last = Quotas((), ends=False), 0
    while not page.ends:
        page = await shard.cluster_call(GetQuotas(last), Quotas)
        for quota in page.quotas:
            yield (last := quota.inode)
