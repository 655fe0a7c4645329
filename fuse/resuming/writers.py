"""Lets only one node at a time write to a ReadWriteOnce volume.

Kubernetes checks that only for drivers that attach volumes. So the volume's directory names its
writer in the attribute `trusted.dfs.writer`: `dfs-writer 1 `, and the id of the node. That counts
while the node has a session whose description ends with `label`. First that is the session of the
call that stages the volume, and then that of the mount. So it ends with the mount, or
`session_ttl_s` after the node has fallen silent. A mount that finds another writer there ends
itself (`fuse.resuming.process`).
"""

import errno
import hashlib

from dfs.admin.sessions import all_sessions
from dfs.client import Client
from dfs.errors import Failure, ignoring
from dfs.files.user_files import attribute_of
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from fuse.resuming.state import Wanted

WRITER, MAGIC = b"trusted.dfs.writer", b"dfs-writer 1 "
DESCRIPTION_BYTES = 160
REPLACED = "%s: node %s has taken this ReadWriteOnce volume, so unsynced writes are saved aside"
TAKEN = "another node has taken this ReadWriteOnce volume"


def label(node: str, inode: int) -> str:
    """Return what the description of the writer's sessions ends with."""
    digest = hashlib.sha256(f"{node} {inode}".encode()).hexdigest()
    return f" (sole writer {digest[:12]})"


def labelled(description: str, node: str, inode: int) -> str:
    """Return a description for a session, so short that the masters store all of it."""
    return description.encode()[:DESCRIPTION_BYTES].decode(errors="ignore") + label(node, inode)


async def writer_of(client: Client, inode: int) -> str:
    """Return the node that has claimed the volume last; "" for none."""
    stored = await attribute_of(client, inode, WRITER, ROOT)
    return (stored or b"").removeprefix(MAGIC).decode(errors="replace")


async def successor(client: Client, mount: Wanted) -> str:
    """Return the node that has taken the volume from that mount; "" for none."""
    writer = ""
    with ignoring(errno.ENOENT):
        writer = await writer_of(client, mount.inode) if mount.writer else ""
    return "" if writer == mount.writer else writer


async def objection(mount: Wanted, client: Client) -> str:
    """Return why the mount's journal must not be replayed; "" if it may."""
    return TAKEN if await successor(client, mount) else ""


async def claim(client: Client, inode: int, node: str) -> str:
    """Make the node the writer. Returns "", or the other node that still is.

    The client's session must have the label.
    """
    while (writer := await writer_of(client, inode)) != node:
        sessions = await all_sessions(client.cluster_call) if writer else []
        if any(one.client.endswith(label(writer, inode)) for one in sessions):
            return writer
        before = MAGIC + writer.encode() if writer else b""
        try:
            await client.perform(
                SetXattr(inode, WRITER, MAGIC + node.encode(), 0, ROOT, expects=before)
            )
            await client.commit()
        except Failure as failure:
            is_raced = failure.errno == errno.ESTALE and await writer_of(client, inode) != writer
            if not is_raced:
                raise
    return ""
