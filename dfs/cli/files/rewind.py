"""`dfs rewind`: puts a folder back as it was, in the cluster or through a gateway."""

import errno
import os
from functools import partial
from typing import Any

import click

from dfs.cli import output
from dfs.cli.files import synced_paths
from dfs.cli.paths import in_cluster
from dfs.cli.rewinding import AtGateway, Options, Rewinder, converse, with_options
from dfs.cli.target import (
    EncryptedSession,
    FileSession,
    PlainSession,
    Target,
    WebSession,
    cluster_options,
)
from dfs.config import ENVIRONMENT_VARIABLE
from dfs.errors import Failure, printable, text_of


@click.command("rewind")
@cluster_options
@click.argument("paths", metavar="PATH...", nargs=-1, required=True)
@with_options
def command(target: Target, /, paths: tuple[str, ...], **given: Any) -> int:
    """Put a folder back as it was: undo overwriting, renames, removals, new files and chmod.

    A time reaches the newest snapshot before it. The command shows that moment and what will
    change, and asks. It takes a snapshot first, to which you can rewind in turn. After an
    interruption, repeat it with the same moment. Several folders are rewound one after the other.

    Afterwards it compares the folder again, and names all that still differs, such as locked files
    and what you may not change. The exit code is then 4.
    """
    codes = list[int]()
    for path in paths:
        if len(paths) > 1:
            output.remark(printable(f"{path}:"))
        codes.append(_rewind(target, path, given))
    return max(codes)


def _rewind(target: Target, path: str, given: dict[str, Any]) -> int:
    if synced_paths.are_meant(target, path):
        return synced_paths.run("rewind", path=path, **given)
    options, again = Options(**given), ["dfs", "rewind", path]
    if target.config_path not in (None, os.environ.get(ENVIRONMENT_VARIABLE)):
        again += ("--config", str(target.config_path))

    async def work(session: FileSession) -> int:
        place = await in_cluster(session, path, "setting")
        if not isinstance(session, EncryptedSession):
            return await converse(partial(_rewinder, session, place, options), options, again)
        paths = session.fs.paths
        with paths.naming():
            make = partial(_rewinder, session.plain, paths.stored(place), options)
            decrypt = partial(paths.key.names.decrypt_within, shown=text_of)
            return await converse(make, options, again, decrypt)

    return target.run_on_files(work, path)


async def _rewinder(
    session: PlainSession, path: bytes, options: Options, to: str | int
) -> Rewinder:
    try:
        inode = (await session.fs.stat(path)).inode
    except Failure as failure:
        if failure.errno != errno.ENOENT:
            raise
        text = f"{failure.message}; if it was removed or renamed, rewind the folder above it"
        raise Failure(failure.code, text, errno=failure.errno) from None
    if isinstance(session, WebSession):
        return AtGateway(session.fs.rest, inode, options, to)
    from dfs.cli.files.rewind_in_cluster import InCluster

    return await InCluster.of(session, inode, path, options, to)
