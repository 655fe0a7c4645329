"""`dfs volume`: directories that credentials open."""

from __future__ import annotations

import os
import re
from typing import Any

import click

from dfs.admin import volumes
from dfs.cli import output
from dfs.cli.numbers import COUNT
from dfs.cli.paths import in_cluster
from dfs.cli.sizes import size
from dfs.cli.target import CommandSession, in_session
from dfs.messages.volumes import RETAINED_PER_QUOTA, VolumeStatus
from dfs.namespace.records import ID_END

REPORTED_ENTRIES = 100_000


def _owner(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,10}):([0-9]{1,10})", text)
    if found is None or max(map(int, found.groups())) >= ID_END:
        raise click.BadParameter(f"{text!r}: write the numbers of user and group, as 1000:1000")
    return int(found[1]), int(found[2])


@click.group("volume")
def command() -> None:
    """Directories that a client can be limited to.

    A client with a volume's credential sees the volume as `/`, with its trash and snapshots.
    `dfs credential create` makes such a credential.
    """


@command.command("create")
@in_session
@click.argument("path")
@click.option("--bytes", "size_bytes", type=size, help="Quota of data, such as 10T; 0: none.")
@click.option("--files", type=COUNT, help="Quota of files and directories; 0: none.")
@click.option(
    "--retained",
    type=size,
    help=f"Limit of what the trash and snapshots hold of it; 0: none. By default"
    f" {RETAINED_PER_QUOTA} times --bytes.",
)
@click.option("--owner", type=_owner, metavar="UID:GID", help="Give its directory to this user.")
async def create_command(
    session: CommandSession,
    path: str,
    size_bytes: int | None,
    files: int | None,
    retained: int | None,
    owner: tuple[int, int] | None,
) -> None:
    """Make a new or existing directory a volume, or change a volume's limits.

    No file in it may have a hard link outside. Its clients do not see older snapshots, nor what is
    in the trash already.
    """
    checked = 0

    def count() -> None:
        nonlocal checked
        checked += 1
        if checked % REPORTED_ENTRIES == 0:
            output.remark(f"{checked} names are checked for hard links")

    directory = await in_cluster(session, path, "setting")
    await volumes.create(
        session,
        directory,
        size=size_bytes,
        files=files,
        retained=retained,
        owner=owner,
        on_entry=count,
    )


@command.command("remove")
@in_session
@click.argument("path")
async def remove_command(session: CommandSession, path: str) -> None:
    """Make a volume without credentials a plain directory. Its files and its quota stay."""
    await volumes.remove(session, await in_cluster(session, path, "setting"))


@command.command("list")
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> None:
    """Show all volumes, their limits and their credentials."""
    found = await volumes.listed(session.client)
    header = ["volume", "used", "of", "files", "of", "history limit", "credentials", ""]
    lines = output.table([header, *map(_row, found)], right=frozenset(range(1, 6)))
    output.result(list(map(_as_dict, found)), lines if found else ["there is no volume"], as_json)


def _row(volume: VolumeStatus) -> list[str]:
    remark = volume.blocked and f"takes no more data: {volume.blocked}"
    return [
        output.shown(volume.path) if volume.path else f"inode {volume.inode}",
        output.human_bytes(volume.bytes_used),
        output.human_bytes(volume.bytes_max) if volume.bytes_max else "-",
        str(volume.files_used),
        str(volume.files_max or "-"),
        output.human_bytes(volume.retained_max) if volume.retained_max else "-",
        ", ".join(volume.credentials) or "-",
        remark if volume.is_ready else "unfinished: run `dfs volume create` again",
    ]


def _as_dict(volume: VolumeStatus) -> dict[str, Any]:
    return {
        "path": os.fsdecode(volume.path),
        "inode": volume.inode,
        "ready": volume.is_ready,
        "bytes": volume.bytes_used,
        "bytes_max": volume.bytes_max or None,
        "files": volume.files_used,
        "files_max": volume.files_max or None,
        "retained_max": volume.retained_max or None,
        "credentials": volume.credentials,
        "blocked": volume.blocked or None,
    }
