"""Copies a snapshot of a claim, with the extended attributes that pods and S3 need."""

from dfs.files.tree_copies import TreeCopier
from dfs.files.user_files import Files
from dfs.messages.common import Attributes

COPIED = (b"user.", b"security.", b"system.", b"trusted.overlay.", b"trusted.s3")


async def copy_tree(files: Files, source: Attributes, target: int) -> None:
    """Fill an empty directory, make it like the source, and make all of that durable."""
    await TreeCopier(files, COPIED).copy(source, target)
