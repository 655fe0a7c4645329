"""`dfs volume`: directories that credentials open."""

import os
import re
from typing import Any

import click

from dfs.admin import placement, volumes
from dfs.cli import output
from dfs.cli.numbers import COUNT
from dfs.cli.operators.volume_moves import discard_command, move_command
from dfs.cli.paths import in_cluster
from dfs.cli.sizes import size
from dfs.cli.target import SHARD, CommandSession, SilentShards, in_session, shard_filter
from dfs.client.shards import moves
from dfs.config.loader import REGION, REGION_RULE
from dfs.messages.shards import Hold
from dfs.messages.volumes import RETAINED_PER_QUOTA, VolumeStatus
from dfs.rules.namespace.records import ID_END
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import INODE_END

REPORTED_ENTRIES = 100_000


def _owner(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,10}):([0-9]{1,10})", text)
    if found is None or max(map(int, found.groups())) >= ID_END:
        raise click.BadParameter(f"{text!r}: write the numbers of user and group, as 1000:1000")
    return int(found[1]), int(found[2])


def _region(_ctx: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    if value and not REGION.fullmatch(value):
        raise click.BadParameter(f"{value[:80]!r}: {REGION_RULE}.")
    return value


@click.group("volume")
def command() -> None:
    """Directories that a client can be limited to.

    A client with a volume's credential sees the volume as `/`, with its trash and snapshots.
    `dfs credential create` makes such a credential.
    """


command.add_command(move_command)
command.add_command(discard_command)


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
@click.option("--shard", type=SHARD, metavar="N", help="By default the one with most free space.")
@click.option(
    "--region", callback=_region, metavar="NAME", help="Keep it in shards of this region; '': any."
)
async def create_command(
    session: CommandSession,
    path: str,
    size_bytes: int | None,
    files: int | None,
    retained: int | None,
    owner: tuple[int, int] | None,
    shard: int | None = None,
    region: str | None = None,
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
    inode = await volumes.create(
        session,
        directory,
        size=size_bytes,
        files=files,
        retained=retained,
        owner=owner,
        on_entry=count,
        shard=shard,
        region=region,
    )
    if len(session.client.shards) > 1:
        output.line(f"volume {output.shown(directory)} is in shard {shard_of(inode)}")


@command.command("spread")
@in_session
@click.argument("path")
@click.option(
    "--region", callback=_region, metavar="NAME", help="Bind its new volumes to this one."
)
@click.option("--off", is_flag=True, help="Make it a plain directory again. Its volumes stay.")
async def spread_command(session: CommandSession, path: str, region: str | None, off: bool) -> None:
    """Spread the volumes that are made in a directory over all shards.

    Each goes to the shard with the most free space per volume, so that many new ones do not all go
    to the same. A plain `mkdir` there makes no volume.
    """
    if off and region is not None:
        raise click.UsageError("give either --region or --off.")
    directory = await in_cluster(session, path, "setting")
    await placement.set_spread(session, directory, None if off else region or "")


@command.command("attach")
@in_session
@click.argument("root", metavar="INODE", type=click.IntRange(1, INODE_END - 1))
@click.argument("path")
async def attach_command(session: CommandSession, root: int, path: str) -> None:
    """Make PATH lead to a detached volume of another shard. `dfs volume list` shows its INODE.

    Volumes are detached when shard 0 is restored from a dump that is older than they are.
    """
    await volumes.attach(session, root, await in_cluster(session, path, "setting"))


@command.command("detach")
@in_session
@click.argument("path")
async def detach_command(session: CommandSession, path: str) -> None:
    """Remove the name of a volume of another shard than 0. Its files and credentials stay."""
    root = await volumes.detach(session, await in_cluster(session, path, "setting"))
    output.line(f"the volume is detached: `dfs volume attach {root} PATH` brings it back")


@command.command("remove")
@in_session
@click.argument("path")
async def remove_command(session: CommandSession, path: str) -> None:
    """Make a volume without credentials a plain directory. Its files and its quota stay.

    A volume of another shard than 0 has to be empty, and is removed with its name.
    """
    await volumes.remove(session, await in_cluster(session, path, "setting"))


@command.command("list")
@in_session
@shard_filter
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> int:
    """Show all volumes, their limits and their credentials."""
    silent = SilentShards(session)
    found = await volumes.listed(session.client, silent.add)
    header = ["volume", "used", "of", "files", "of", "history limit", "credentials", ""]
    found = _without_parts_of_copies(found)
    rows = [header, *map(_row, found)]
    if session.client.shards != (0,) or any(volume.region for volume in found):
        places = [["shard", "region"], *([str(shard_of(v.inode)), v.region or "-"] for v in found)]
        rows = [[*row[:-1], *place, row[-1]] for row, place in zip(rows, places, strict=True)]
    lines = output.table(rows, right=frozenset(range(1, 6)))
    output.result(list(map(_as_dict, found)), lines if found else ["there is no volume"], as_json)
    for move in await moves.listed(session.client) if len(session.client.shards) > 1 else ():
        if move.stage is moves.Stage.COPYING:
            text = f"{output.shown(move.path)} is being copied to shard {move.shard}"
            output.remark(f"{text}; if that `dfs volume move` has ended, repeat or --abort it")
    return silent.exit_code()


def _without_parts_of_copies(found: list[VolumeStatus]) -> list[VolumeStatus]:
    old = tuple(one.path + b"/" for one in found if one.hold >= Hold.OLD_COPY and one.path)
    return [one for one in found if not one.path.startswith(old)]


def _is_detached(volume: VolumeStatus) -> bool:
    return volume.path.startswith(b"shard ") and not volume.hold


def _row(volume: VolumeStatus) -> list[str]:
    remark = volume.blocked and f"takes no more data: {volume.blocked}"
    if not volume.is_ready:
        remark = "unfinished: run `dfs volume create` again"
    if _is_detached(volume) and volume.path.count(b"/") == 1:
        remark = f"detached: run `dfs volume attach {volume.inode} PATH`"
    if volume.hold:
        remark = "read-only while it moves to another shard"
    if volume.hold >= Hold.OLD_COPY:
        remark = f"old copy: `dfs volume discard {volume.inode}` removes it"
    return [
        output.shown(volume.path) if volume.path else f"inode {volume.inode} (removed)",
        output.human_bytes(volume.bytes_used),
        output.human_bytes(volume.bytes_max) if volume.bytes_max else "-",
        str(volume.files_used),
        str(volume.files_max or "-"),
        output.human_bytes(volume.retained_max) if volume.retained_max else "-",
        ", ".join(volume.credentials) or "-",
        remark,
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
        "shard": shard_of(volume.inode),
        "region": volume.region or None,
        "detached": _is_detached(volume),
        "moving": Hold.NONE < volume.hold < Hold.OLD_COPY,
        "old_copy": volume.hold >= Hold.OLD_COPY,
    }
