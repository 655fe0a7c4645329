"""Gives a mirror the storage classes of its source that it lacks, so that files keep theirs (M12).

A copy has the source's times. It has the code and the tier if the servers here can carry them. It
follows the source's changes until an operator defines it. Classes that the operator has defined
are never changed. Encrypted ones are not copied, since each site has its own keys.
"""

import logging
from collections.abc import Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, DefineClass, StorageClass
from dfs.messages.common import ROOT, Done
from dfs.messages.mirror import NO_LINEAGE, CopyClasses, Role
from dfs.net.rpc import Handlers, Request
from master.mirror.site import SiteKeeper, refused
from master.packs.service import PackService
from master.shared import Shared
from master.state.mirror import records
from master.state.packs import storage_classes

log = logging.getLogger(__name__)

BUILT_IN = 2  # classes that every cluster has


class ClassCopies:
    """The handler of `CopyClasses`."""

    def __init__(self, shared: Shared, keeper: SiteKeeper, packs: PackService) -> None:
        self._env, self._tables = shared.env, shared.tables
        self._keeper, self._packs = keeper, packs

    def handlers(self) -> Handlers:
        return {CopyClasses: self._answer}

    async def _answer(self, request: Request) -> Done:
        await self._keeper.in_turn(request, partial(self._copy_all, request.message.classes))
        return Done()

    async def _copy_all(self, theirs: Sequence[StorageClass]) -> None:
        site = self._keeper.site
        if site.role != Role.MIRROR:
            return
        if site.copied_classes is None:
            if site.landed is not None and not site.is_demoted and len(theirs) > BUILT_IN:
                # An earlier release may have stored files as `standard`, so compare everything.
                await self._keeper.change(lineage=NO_LINEAGE, round=None)
            await self._keeper.change(copied_classes=())
        names = {one.number: one.name.lower() for one in theirs}
        known = {one.name.lower(): one for one in storage_classes.by_number(self._tables).values()}
        plain = [one for one in theirs if not one.key]
        missing = [one for one in plain if one.name.lower() not in known]
        for one in (*missing, *plain):  # in the second pass, the class after `then` exists
            own = known.get(one.name.lower())
            if own is None or records.is_copied_class(self._tables, own):
                following = known.get(names.get(one.then, ""))
                known[one.name.lower()] = await self._copy(one, own, following)

    async def _copy(
        self, theirs: StorageClass, own: StorageClass | None, following: StorageClass | None
    ) -> StorageClass:
        """Return the mirror's class, as similar to the source's as is possible here."""
        old_digest = own and records.class_digest(own)
        problem = ""
        for wanted in _choices(theirs, following):
            if own is not None and records.class_digest(wanted) == old_digest:
                return own
            try:
                request = DefineClass(wanted, own is None, ROOT, force=True, knows_returns=True)
                defined = await self._packs.define(request)
            except Failure as failure:
                if failure.code is not Code.CONFIG:
                    raise
                problem = failure.message
                continue
            others = [one for one in self._keeper.site.copied_classes or () if one != old_digest]
            await self._keeper.change(copied_classes=(*others, records.class_digest(wanted)))
            but = f", but not with all its settings: {problem}" if problem else ""
            log.info("%s: class %s is copied from the source%s", self._env.name, wanted.name, but)
            return defined.storage_class
        raise refused(f"a class of the source cannot be created at the mirror: {problem}")


def _choices(theirs: StorageClass, following: StorageClass | None) -> Iterator[StorageClass]:
    """Yield definitions for the copy, each with fewer of the source's settings."""
    least = StorageClass(0, theirs.name, theirs.after_s, erase_within_s=theirs.erase_within_s)
    timed = least
    if following is not None and theirs.then != NEVER:
        timed = replace(least, then=following.number, idle_s=theirs.idle_s, returns=theirs.returns)
    yield replace(timed, k=theirs.k, m=theirs.m, tier=theirs.tier)
    yield replace(timed, k=theirs.k, m=theirs.m)
    yield timed
    yield least
