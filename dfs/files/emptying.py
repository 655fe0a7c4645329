"""Empties a file so that it can share the chunks of another one, which needs no free space."""

from dfs.files.user_files import Files
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages.common import Attributes
from dfs.messages.operations import CommitWrite, SetAttributes


async def empty_for_copy(files: Files, inode: int, *, source: Attributes) -> None:
    """The truncation leaves the present contents in the trash."""
    await files.perform(SetAttributes(inode, files.caller, size_bytes=0, keep=int(files.keep)))
    if source.size_bytes > CONTENTS_MAX_BYTES:
        # Even an empty row of inline data prevents a clone. A commit removes the row.
        await files.perform(CommitWrite(inode, end_bytes=0, caller=files.caller))
