"""Warns before a key or passphrase is stored where a cluster's servers get it."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import click

from dfs.cli import output
from dfs.cli.paths import KIND
from dfs.crypt import keyring
from dfs.daemon.mountinfo import mount_table
from dfs.drive.real import settings
from dfs.errors import Code, ignoring, printable


def confirm_places(
    new_file: str | None = None, *, stores_key: bool = False, may_ask: bool = False
) -> None:
    """With `may_ask` it asks on a terminal whether to go on. Raises click.Abort.

    Scripts run on terminals, too. So only a command that prompts for a passphrase may ask.
    """
    remedies = {}
    if stores_key:
        remedies[str(keyring.directory())] = "set XDG_CONFIG_HOME to a directory on a local disk"
    if new_file is not None:
        remedies[new_file] = "name a file on a local disk"
    exposed = {path: where for path in remedies if (where := _exposure(path))}
    for path, where in exposed.items():
        text = f"{path} is {where}, so the cluster's operators and snapshots get the secret"
        output.remark(printable(f"warning: {text}: {remedies[path]}"))
    if exposed and may_ask and sys.stdin.isatty():
        click.confirm("Store it there anyway?", abort=True, err=True)


def _exposure(path: str) -> str:
    """Return how a file there reaches a cluster, or ""."""
    place = Path(os.path.realpath(path))
    mounts = mount_table() if sys.platform == "linux" else []
    above = [one for one in mounts if place.is_relative_to(one.mountpoint)]
    nearest = max(reversed(above), key=lambda one: len(one.mountpoint), default=None)
    if nearest is not None and nearest.kind == KIND:
        return "on a dfs mount"
    with ignoring(Code.CONFIG):  # damaged settings of the sync client must not block a key
        for own in settings.synced_folders():
            wanted = own.read_if_possible()
            if (
                wanted
                and not wanted.encrypted
                and place.is_relative_to(os.path.realpath(own.folder))
            ):
                return "in a synced folder"
    return ""
