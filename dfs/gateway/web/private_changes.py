"""Keeps the feed from naming what left a bucket before the reader was let into it."""

from collections.abc import Mapping

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.user_files import attribute_of
from dfs.gateway.common.rights import Node
from dfs.gateway.web.feed_reader import Page
from dfs.messages.common import ROOT
from dfs.rules.namespace import private_history


async def must_be_open(client: Client, page: Page, listable: Mapping[int, Node | None]) -> None:
    """Raises STALE_VERSION, so that the reader lists the folders again instead."""
    for directory, first_ns in page.first_losses_ns.items():
        folder = listable.get(directory)
        if folder is not None and first_ns < await _closed_until_ns(client, folder):
            raise Failure(Code.STALE_VERSION, "a bucket's policy has changed since this cursor")


async def _closed_until_ns(client: Client, folder: Node) -> int:
    uids, times = {right.caller.uid for right in folder.rights}, [0]
    for step in folder.ancestry[1:]:
        if uids.isdisjoint((0, step.attributes.uid)):
            until_ns = await _time_in(client, step.attributes.inode, private_history.NAME)
            if until_ns == private_history.ALWAYS:
                until_ns = await _time_in(client, step.attributes.inode, private_history.OPENED)
            times.append(until_ns)
    return max(times)


async def _time_in(client: Client, directory: int, name: bytes) -> int:
    stored = await attribute_of(client, directory, name, ROOT)
    return private_history.decode(stored) if stored else 0
