"""Keeps keys and passphrases from places where a cluster's servers get them."""

import os
import sys
from pathlib import Path

import click

from dfs.cli.paths import KIND
from dfs.daemon.mountinfo import mount_table
from dfs.errors import Code, Failure, ignoring, printable
from dfs.remote.crypt import keyring
from dfs.remote.drive.real import settings

force_option = click.option(
    "--force", is_flag=True, help="Store the secret even on a dfs mount or in a synced folder."
)


def check_places(new_file: str | None = None, *, stores_key: bool = False, force: bool) -> None:
    """Raises Failure(CONFIG) if a cluster would get the secret, unless that is forced."""
    remedies = {}
    if stores_key:
        remedies[str(keyring.directory())] = "set XDG_CONFIG_HOME to a directory on a local disk"
    if new_file is not None:
        remedies[new_file] = "name a file on a local disk"
    for path, remedy in remedies.items():
        if not force and (where := _exposure(path)):
            text = f"{path} is {where}, so the cluster's operators and snapshots get the secret"
            raise Failure(Code.CONFIG, printable(f"{text}: {remedy}, or add --force"))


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
