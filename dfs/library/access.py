"""The user for whom the library and the command line act, with their open client.

The masters check permissions for every change. Reads are allowed to everybody who has the cluster's
key. For a mount the kernel checks them. Here `dfs.client.tree` does, so that `dfs
cat` shows a user only what `cat` would.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs import config
    from dfs.client import Client
    from dfs.client.tree import Tree
    from dfs.messages.common import Credentials
    from dfs.runtime import Env


@dataclass(frozen=True)
class Access:
    """An open client, its `Env`, and the user for whom it acts."""

    env: Env
    client: Client
    tree: Tree
    caller: Credentials
    umask: int
    settings: config.Client


def acting_user() -> Credentials:
    """Return the user who runs this process."""
    from dfs.messages.common import Credentials

    return Credentials(os.getuid(), os.getgid(), tuple(os.getgroups()))


def current_umask() -> int:
    """Return the umask. It can only be read by setting it."""
    mask = os.umask(0o077)
    os.umask(mask)
    return mask
