"""Searches by name, kind and date. It walks the folders, the nearest first, and has no index."""

from __future__ import annotations

import errno
import unicodedata
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime

from msgspec import Struct

from dfs.daemon import memory_budget
from dfs.errors import ignoring
from dfs.gateway.common.rights import Node
from dfs.gateway.web import folders
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.schemas import File, kind_of, text_of, type_of
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.share_rights import reached

FOUND, FOUND_MAX = 200, 1000
FOLDERS_MAX = 50_000
TIME_S = 10.0
KINDS = ("file", "folder", "link", "image", "video", "audio", "text", "pdf")


class Found(Struct):
    """What was found. Unless it is `complete` there may be more: search in a smaller folder."""

    files: list[File]
    complete: bool


@dataclass(frozen=True)
class _Wanted:
    words: list[str]
    kind: str
    since_ns: int | None

    def fits(self, node: Node) -> bool:
        name, kind = _folded(text_of(node.name)), kind_of(node.attributes.mode)
        kinds = ("", kind, *(type_of(node.name).split("/") if kind == "file" else ()))
        is_new = self.since_ns is None or node.attributes.mtime_ns >= self.since_ns
        return is_new and self.kind in kinds and all(word in name for word in self.words)


async def search(call: Call) -> Found:
    wanted, limit = _wanted(call.request.query), call.number("limit", FOUND, FOUND_MAX)
    pending = deque(await _tops(call))
    seen, found = {top.inode for top in pending}, Found([], False)
    with call.parts.env.clock.move_on_after(TIME_S):
        while pending:
            async for node in _entries(call, pending.popleft()):
                if wanted.fits(node):
                    if len(found.files) >= limit:
                        return found
                    found.files.append(await described(call, node))
                if node.is_folder and node.inode not in seen and len(seen) < FOLDERS_MAX:
                    seen.add(node.inode)
                    memory_budget.take(node.weight)
                    pending.append(node)
        found.complete = len(seen) < FOLDERS_MAX
    return found


async def _entries(call: Call, folder: Node) -> AsyncIterator[Node]:
    """Yield what is in a folder; nothing if it may not be listed, or is gone."""
    with ignoring(errno.ENOENT, errno.EACCES, errno.ENOTDIR):
        async for node in folders.entries(call, folder):
            yield node


async def _tops(call: Call) -> list[Node]:
    """Return the folder that is named; else the principal's home and received shares."""
    principal, finder = call.principal, call.finder
    if call.request.query.get("under"):
        return [await call.node(call.request.query["under"])]
    if principal.top:
        return [await finder.by_id(principal.top)]
    received = await call.parts.shares.received(principal.account)
    tops = [await reached(finder.by_path(bytes_of(principal.account.home)))]
    tops += [await reached(finder.by_id(share.inode)) for share in received]
    return list({top.inode: top for top in tops if top is not None}.values())


def _wanted(query: dict[str, str]) -> _Wanted:
    if query.get("kind", "") not in ("", *KINDS):
        raise invalid("There is no such kind.", f"Use one of {', '.join(KINDS)}.")
    since_ns = _time_ns(query["since"]) if query.get("since") else None
    return _Wanted(_folded(query.get("q", "")).split(), query.get("kind", ""), since_ns)


def _time_ns(text: str) -> int:
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise invalid("`since` is no time.", "Write 2026-03-01 or 2026-03-01T12:00:00Z.") from None
    return int(time.replace(tzinfo=time.tzinfo or UTC).timestamp()) * 10**9


def _folded(text: str) -> str:
    """Return the text without case and accents."""
    if text.isascii():
        return text.lower()
    letters = unicodedata.normalize("NFKD", text.casefold())
    return "".join(letter for letter in letters if not unicodedata.combining(letter))


_QUERY = {"q": str, "under": str, "kind": str, "since": str, "limit": int}
ROUTES = (Route("GET", f"{API}/search", search, "Search below a folder", Found, query=_QUERY),)
