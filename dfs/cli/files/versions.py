"""`dfs versions`: what a file has contained before, according to the trash and to snapshots."""

import os

import click

from dfs.cli.exits import Exit
from dfs.cli.files import synced_paths, trash
from dfs.cli.files.transfer import warn_of_set_id_bits
from dfs.cli.numbers import COUNT
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, FileSession, Target, cluster_options


def _id(context: click.Context, parameter: click.Parameter, value: str | None) -> int | str | None:
    if value is None or value.startswith("@"):
        return value
    if not value.isdecimal() or len(value) > 19:
        raise click.BadParameter(f"{value!r} is neither a number nor @SNAPSHOT.")
    return int(COUNT.convert(int(value), parameter, context))


@click.command("versions")
@cluster_options
@click.argument("path", metavar="FILE")
@click.option(
    "--restore", "id", callback=_id, metavar="ID", help="Bring it back: a number, or @SNAPSHOT."
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def command(target: Target, path: str, id: int | str | None, as_json: bool) -> int:
    """List the earlier contents of a file, the newest first, and bring one back.

    The trash has a version for each time that the file was removed, replaced or cut to nothing, as
    most programs do when they save. Snapshots also have what was overwritten in place. The present
    file goes to the trash when another version is brought back.

    A state that several snapshots have is listed once, under the newest. In JSON it has "how":
    "snapshot", the snapshot's time as "lost_ns", and null as "uid" and "ends_ns".
    """
    if synced_paths.are_meant(target, path):
        chosen = None if id is None else str(id)
        return synced_paths.run("versions", path=path, id=chosen, as_json=as_json)

    async def work(session: FileSession) -> int:
        name = await in_cluster(session, path)
        if id is None:
            nothing = "no earlier contents of this file are kept"
            trash.show(await session.fs.versions(name), as_json=as_json, nothing=nothing)
        elif isinstance(id, str) and isinstance(session, CommandSession):
            await restore_frozen(session, name, os.fsencode(id[1:]))
        else:
            await session.fs.restore(name, id)
        return Exit.OK

    return target.run_on_files(work, path)


async def restore_frozen(session: CommandSession, path: bytes, snapshot: bytes) -> None:
    """Bring a file back from a snapshot, and warn if it loses its set-id bits."""
    from dfs.library import cluster_history

    await cluster_history.restore_frozen(session, path, snapshot, warn_of_set_id_bits)
