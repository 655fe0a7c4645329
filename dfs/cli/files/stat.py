"""`dfs stat`: shows all properties of a file."""

from __future__ import annotations

import stat

import click

from dfs.cli import output
from dfs.cli.files.ls import Row, as_dict, group_name, owner_name
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.target import FileSession, Target, cluster_options


@click.command("stat")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("-L", "--follow", is_flag=True, help="What a symlink points to.")
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def command(target: Target, paths: tuple[str, ...], follow: bool, as_json: bool) -> int:
    """Show everything about files."""
    return target.run_on_files(lambda session: show(session, paths, follow, as_json))


async def show(session: FileSession, paths: tuple[str, ...], follow: bool, as_json: bool) -> int:
    """Print a block of lines for each path."""
    outcome, found = Outcome(), []
    for path in await all_in_cluster(session, paths):
        with outcome.attempt():
            row = await _row(session, path, follow)
            found.append(as_dict(row, b""))
            if not as_json:
                output.lines(block(row))
    if as_json:
        output.emit_json(found)
    return outcome.exit_code()


async def _row(session: FileSession, path: bytes, follow: bool) -> Row:
    attributes = await session.fs.stat(path, follow=follow)
    if stat.S_ISLNK(attributes.mode):
        return Row(path, attributes, await session.fs.read_link(attributes, path))
    return Row(path, attributes)


def block(row: Row) -> list[str]:
    """Return the lines about one file."""
    a = row.attributes
    link = f" -> {output.shown(row.target)}" if row.target else ""
    mode = f"{stat.S_IMODE(a.mode):04o} {stat.filemode(a.mode)}"
    rows = [
        ("path", f"{output.shown(row.name)}{link}"),
        ("type", output.kind(a.mode)),
        ("size", f"{a.size_bytes} bytes, {a.allocated_bytes} allocated"),
        ("inode", f"{a.inode}, {a.nlink} links"),
        ("mode", mode),
        ("owner", f"{owner_name(a)} ({a.uid}), group {group_name(a.gid)} ({a.gid})"),
        ("accessed", output.timestamp(a.atime_ns)),
        ("modified", output.timestamp(a.mtime_ns)),
        ("changed", output.timestamp(a.ctime_ns)),
        ("born", output.timestamp(a.btime_ns)),
    ]
    return output.table(rows)
