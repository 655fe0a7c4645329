"""Notes on a restored file where it was lost (`dfs.rules.namespace.restored_from`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs.errors import Code, ignoring
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.messages.trash import BringBack
from dfs.rules.namespace import restored_from

if TYPE_CHECKING:
    from dfs.client import Client


async def note_origin(client: Client, done: BringBack) -> None:
    """A credential may not set the mark, and the inode may be gone if it had earlier contents."""
    origin = restored_from.encode(done.directory, done.name)
    with ignoring(Code.ERRNO):
        await client.perform(SetXattr(done.inode, restored_from.NAME, origin, 0, ROOT))
        await client.commit()
