"""`dfs changes`: what changes in the cluster, for programs."""

from __future__ import annotations

import errno
import json
import os
import stat
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.paths import in_cluster, the_root
from dfs.cli.target import CommandSession, FileSession, Target, cluster_options
from dfs.errors import Code, Failure, ignoring, text_of
from dfs.library.backend import Backend, Feed
from dfs.library.records import Change

if TYPE_CHECKING:
    from dfs.client.feed import Cursor, Follower
    from dfs.runtime.clock import Clock

LOOK_S = 0.1  # at least, between two looks at the feed


@click.command("changes")
@cluster_options
@click.argument("directory", default=the_root)
@click.option("--since", metavar="CURSOR", help="Only what has changed since then.")
@click.option("-f", "--follow", is_flag=True, help="Go on with changes as they happen.")
@click.option("--off", is_flag=True, help="Nobody reads changes any more.")
def command(target: Target, directory: str, since: str | None, follow: bool, off: bool) -> int:
    """Print what there is below a directory, and then what changes, as lines of JSON.

    Each line has a path with what is there now, or "gone": true. A line with a "cursor" says where
    to go on later (--since). A directory that moves is gone at its old path; what is below moves
    along, and may have no lines. So keep a copy by "parent" and name (docs/use/changes.md). A
    cursor is good for up to a week. Masters note changes from the first use of this command on.
    Only root may use it, or any account through a gateway.

    A line also has ctime_ns, mode, uid, gid, and a symlink's target. Equal inode and data_version
    mean equal bytes, unless `dfs fsck --repair` has changed the file. Each hard link has a line,
    and names that are gone come first. DIRECTORY need not exist yet, and symlinks in it are not
    followed.
    """
    if off and (follow or since is not None):
        raise click.UsageError("--off reads no changes: leave out --since and --follow")
    if since is not None and not target.is_gateway:
        from dfs.client.feed import positions_in

        positions_in(since)  # before the cluster is asked

    async def work(session: FileSession) -> int:
        if not isinstance(session, CommandSession):
            if off:
                raise Failure(Code.CONFIG, "--off needs the cluster's key: give --config FILE")
        elif session.caller.uid:
            raise Failure(Code.CONFIG, "only root may read all changes; others use a gateway")
        elif off:
            from dfs.messages.feed import TurnFeedOff

            for shard in await session.client.clients():
                await shard.cluster_call(TurnFeedOff())
            return Exit.OK
        feed = session.fs.feed(await in_cluster(session, directory), since)
        await print_feed(feed, output.line, session.env.clock if follow else None, session.fs)
        return Exit.OK

    return target.run_on_files(work, directory)


async def print_changes(
    follower: Follower, since: Cursor | None, emit: Callable[[str], None], clock: Clock | None
) -> None:
    """Like `print_feed`, for a follower that has not begun."""
    from dfs.library.cluster_history import ClusterFeed

    await print_feed(ClusterFeed(follower, since), emit, clock)


async def print_feed(
    feed: Feed, emit: Callable[[str], None], clock: Clock | None, links: Backend | None = None
) -> None:
    """Emit the lines up to the present. With a clock, go on until cancelled.

    `links` reads the targets of symlinks.
    """
    printed = None
    while True:
        for change in await feed.more(waits=printed is not None):
            line = _as_dict(change)
            if links is not None and change.stat is not None and change.stat.is_symlink:
                with ignoring(
                    errno.ENOENT, errno.ESTALE, errno.ENOTDIR, errno.EINVAL, errno.EACCES
                ):
                    target = await links.read_link(change.stat, os.fsencode(change.path))
                    line["target"] = text_of(target)
            emit(json.dumps(line))
        if feed.cursor != printed:
            printed = feed.cursor
            emit(json.dumps({"cursor": printed}))
        if clock is None:
            return
        await clock.sleep(LOOK_S)


def _as_dict(change: Change) -> dict[str, Any]:
    place = {"path": change.path, "parent": change.parent, "inode": change.inode}
    found = change.stat
    if found is None:
        return {**place, "gone": True}
    return {
        **place,
        "kind": output.kind(found.mode),
        "size_bytes": found.size_bytes,
        "mtime_ns": found.mtime_ns,
        "ctime_ns": found.ctime_ns,
        "data_version": found.data_version,
        "mode": stat.S_IMODE(found.mode),
        "uid": found.uid,
        "gid": found.gid,
    }
