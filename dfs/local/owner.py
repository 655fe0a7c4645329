"""Gives the root directory of a local cluster to the user who starts it.

The masters make that directory for root. It is given away once, and only if its owner and mode are
still theirs. An empty file in ROOT records that, so a later chown stays, also one back to root.
"""

import errno
import os

from dfs import config
from dfs.errors import ignoring
from dfs.local.layout import Root
from dfs.local.state import write_file
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.records import new_root
from dfs.runtime import Env

_MARKER = "owner-is-set"


async def give_to_user(env: Env, root: Root) -> None:
    """The cluster in ROOT must run. Raises Failure."""
    if os.getuid() == 0 or _is_set(root):
        return
    from dfs.client import open_client  # others need not wait for the client's modules

    settings = config.load(config.Client, root.client_config)
    async with open_client(env, settings, f"dfs local, pid {os.getpid()}") as client:
        found, made = await client.attributes(client.root_inode), new_root(0)
        if (found.uid, found.gid, found.mode) == (made.uid, made.gid, made.mode):
            chown = SetAttributes(client.root_inode, ROOT, uid=os.getuid(), gid=os.getgid())
            # A mirror has the owner of its source. An immutable directory is meant to stay.
            with ignoring(errno.EROFS, errno.EPERM):
                await client.set_attributes(chown)
                await client.commit()
    write_file(os.path.join(root.path, _MARKER), "")


def _is_set(root: Root) -> bool:
    return os.path.exists(os.path.join(root.path, _MARKER))
