"""`dfs changes`: what changes in the cluster, for programs."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from typing import Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.paths import in_cluster, the_root
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.client.feed import Change, Cursor, Follower
from dfs.errors import Code, Failure
from dfs.messages.feed import TurnFeedOff
from dfs.runtime.clock import Clock

LOOK_S = 0.5  # between two looks at the feed


@click.command("changes")
@cluster_options
@click.argument("directory", default=the_root)
@click.option("--since", metavar="CURSOR", help="Only what has changed since then.")
@click.option("-f", "--follow", is_flag=True, help="Go on with changes as they happen.")
@click.option("--off", is_flag=True, help="Nobody reads changes any more.")
def command(target: Target, directory: str, since: str | None, follow: bool, off: bool) -> int:
    """Print what there is below a directory, and then what changes, as lines of JSON.

    Each line has a path with what is there now, or "gone": true. A line with a "cursor" tells where
    to go on later (--since). A directory that moves is gone at its old path; what is below moves
    along, and may have no lines. So keep a copy by "parent" and name (docs/use/changes.md). A
    cursor is good for up to a week. Masters note changes from the first use of this command on.
    Only root may use it.
    """
    if off and (follow or since is not None):
        raise click.UsageError("--off reads no changes: leave out --since and --follow")
    cursor = None if since is None else Cursor.parse(since)

    async def work(session: CommandSession) -> int:
        if session.caller.uid:
            raise Failure(Code.CONFIG, "only root may read all changes")
        if off:
            await session.client.cluster_call(TurnFeedOff())
        else:
            follower = Follower(session.client, await in_cluster(session, directory))
            await print_changes(
                follower, cursor, output.line, session.env.clock if follow else None
            )
        return Exit.OK

    return target.run(work)


async def print_changes(
    follower: Follower, since: Cursor | None, emit: Callable[[str], None], clock: Clock | None
) -> None:
    """Emit the lines up to the present. With a clock, go on until cancelled."""
    async for change in follower.begin(since):
        emit(json.dumps(_as_dict(change)))
    told = None
    while True:
        if follower.cursor != told:
            told = follower.cursor
            emit(json.dumps({"cursor": str(told)}))
        if clock is None:
            return
        await clock.sleep(LOOK_S)
        for change in await follower.more():
            emit(json.dumps(_as_dict(change)))


def _as_dict(change: Change) -> dict[str, Any]:
    told: dict[str, Any] = {
        "path": os.fsdecode(change.path),
        "parent": change.parent,
        "inode": change.inode,
    }
    found = change.attributes
    if found is None:
        return {**told, "gone": True}
    return {
        **told,
        "kind": output.kind(found.mode),
        "size_bytes": found.size_bytes,
        "mtime_ns": found.mtime_ns,
    }
