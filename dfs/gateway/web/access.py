"""Answers questions about access for all ways in (`dfs.gateway.identity.access`)."""

import errno
import os
from collections.abc import AsyncIterator

from dfs.client.tree import naming
from dfs.errors import ignoring, os_failure
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.accounts.shares import Share
from dfs.gateway.common.encrypted_folders import EncryptedFolders
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.identity.access import mounts
from dfs.gateway.identity.access.questions import (
    Action,
    Asker,
    Opening,
    Place,
    Question,
    Verdict,
    asker_named,
    place_at,
)
from dfs.gateway.identity.access.s3 import EVERYBODY, S3Access
from dfs.gateway.web.parts import Parts
from dfs.gateway.web.sharing.share_rights import reached
from dfs.messages.common import ROOT
from dfs.rules.namespace.permissions import WRITE, sticky_forbids

BROWSER = "browser"  # also REST, WebDAV, sync and search


class Access:
    def __init__(self, parts: Parts) -> None:
        self._parts, self._client = parts, parts.client
        self._s3 = S3Access(parts.env, parts.client)

    async def verdicts(
        self, who: str, action: Action, path: bytes, *, address: str = "", is_secure: bool = True
    ) -> list[Verdict]:
        """Raises Failure for an unknown name or path."""
        asker = await asker_named(who, self._parts.accounts, self._s3.ring)
        place = await place_at(self._client, await self._s3.path_of(path), action)
        if place.missing and action is Action.READ:
            return await self._of_the_past(asker, place)
        question = Question(asker, action, place, address, is_secure)
        found = await self._s3.verdicts(question)
        if asker.key is not None:
            return found
        if (caller := asker.credentials) is not None:
            found[:0] = [
                mounts.by_permissions("mount", caller, place, action),
                await self._in_browser(asker, question),
            ]
            if action is Action.READ:
                found += await mounts.in_trash(self._client, caller, place)
                found += await mounts.in_snapshots(self._client, caller, place)
        return found + [one async for one in self._by_links(question)]

    async def _of_the_past(self, asker: Asker, place: Place) -> list[Verdict]:
        """For a file that is gone. Raises ENOENT if neither the trash nor a snapshot has it."""
        caller = asker.credentials or ROOT
        found = await mounts.in_trash(self._client, caller, place)
        found += await mounts.in_snapshots(self._client, caller, place)
        if not found:
            with naming(place.path):
                raise os_failure(errno.ENOENT)
        if asker.credentials is None or asker.key is not None:
            return [Verdict(one.way, False, "only users reach it") for one in found]
        return found

    async def _in_browser(self, asker: Asker, question: Question) -> Verdict:
        account = asker.account
        if account is None or not account.enabled:
            return Verdict(BROWSER, False, "the user has no account, or a disabled one")
        own = mounts.by_permissions(BROWSER, account.credentials, question.place, question.action)
        finder = self._parts.finder(Principal(account))
        right = await _right(finder, question)
        if right is None:
            reason = "a guest has only shares" if account.role == "guest" else own.reason
            return Verdict(BROWSER, False, f"{reason}; no share gives it")
        if not right.share_id:
            return own
        maker = await self._parts.accounts.shown(right.caller.uid)
        return Verdict(BROWSER, True, f"the share {right.share_id} by {maker}")

    async def _by_links(self, question: Question) -> AsyncIterator[Verdict]:
        async for link, finder, top in self._links():
            is_upload = question.action is Action.WRITE and top.inode == question.place.last.inode
            if link.permission == "upload":
                is_allowed = is_upload
            else:
                is_allowed = await _right(finder, question) is not None
            if is_allowed and not await self._is_encrypted(finder, question):
                yield Verdict("link", True, f"for whoever has {await self._described(link)}")

    async def _is_encrypted(self, finder: Finder, question: Question) -> bool:
        node = await reached(finder.by_id(question.place.last.inode))
        return node is not None and await EncryptedFolders(self._client).cover(node)

    async def _links(self) -> AsyncIterator[tuple[Share, Finder, Node]]:
        """Yield those that work."""
        shares = self._parts.shares
        async for link in shares.each():
            is_link = link.digest and await shares.allows_links()
            if is_link and (opened := await _opened(self._parts, link)):
                yield link, *opened

    async def _described(self, link: Share) -> str:
        maker = await self._parts.accounts.shown(link.maker)
        return f"the link {link.id} by {maker}" + (" and its password" if link.password else "")

    async def openings(self) -> AsyncIterator[Opening | None]:
        """Yield what strangers can reach; None after each object."""
        async for link, _, top in self._links():
            path = b"/" + b"/".join(step.name for step in top.ancestry[1:])
            verb = "upload" if link.permission == "upload" else "read"
            who = f"{EVERYBODY} with the link"
            yield Opening("link", os.fsdecode(path), who, f"{await self._described(link)}: {verb}")
        async for opening in self._s3.openings():
            yield opening


async def _opened(parts: Parts, link: Share) -> tuple[Finder, Node] | None:
    with ignoring(errno.ENOENT):
        return await parts.share_rights.open(link)
    return None


async def _right(finder: Finder, question: Question) -> Right | None:
    place, action = question.place, question.action
    depth, wanted = mounts.needed(place, action)
    if wanted & WRITE and not mounts.by_permissions("", ROOT, place, action).is_allowed:
        return None  # a flag forbids it to everybody
    node = await reached(finder.by_id(place.ancestry[depth].attributes.inode))
    right = None if node is None else node.right_to(wanted)
    if node and right and action is Action.DELETE:
        return None if sticky_forbids(node.attributes, place.last, right.caller) else right
    return right
