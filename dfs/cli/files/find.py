"""`dfs find`: lists paths below a directory, by name and kind."""

import fnmatch
import stat

import click

from dfs.cli import output
from dfs.cli.files.ls import Row, as_dict
from dfs.cli.files.walk import walk
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster, the_root
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.errors import text_of
from dfs.library.trees import Visited
from dfs.rules.namespace.paths import base_name

_KINDS = {
    "f": stat.S_IFREG,
    "d": stat.S_IFDIR,
    "l": stat.S_IFLNK,
    "p": stat.S_IFIFO,
    "s": stat.S_IFSOCK,
    "c": stat.S_IFCHR,
    "b": stat.S_IFBLK,
}


@click.command("find")
@cluster_options
@click.argument("paths", nargs=-1)
@click.option("--name", "pattern", metavar="GLOB", help="Only names that match, as in '*.py'.")
@click.option("--type", "kind", type=click.Choice(list(_KINDS)), help="Only this kind.")
@click.option("--json", "as_json", is_flag=True, help="Everything about each, as one JSON array.")
def command(
    target: Target,
    paths: tuple[str, ...],
    pattern: str | None,
    kind: str | None,
    as_json: bool,
) -> int:
    """List all paths at and below PATHS (/ by default), names sorted."""
    return target.run_on_files(
        lambda session: find(session, paths or (the_root(),), pattern, kind, as_json), *paths
    )


async def find(
    session: FileSession,
    paths: tuple[str, ...],
    pattern: str | None,
    kind: str | None,
    as_json: bool,
) -> int:
    """Print matching paths as they are found."""
    outcome, found = Outcome(), []
    for path in await all_in_cluster(session, paths):
        async for visited in walk(session, path, outcome):
            outcome.succeed()
            if not matches(visited, pattern, kind):
                continue
            if as_json:
                found.append(as_dict(Row(visited.path, visited.attributes), b""))
            else:
                output.line(output.shown(visited.path))
    if as_json:
        output.emit_json(found)
    return outcome.exit_code()


def matches(visited: Visited, pattern: str | None, kind: str | None) -> bool:
    """Whether the entry has that kind, and a name that matches the pattern."""
    if kind is not None and stat.S_IFMT(visited.attributes.mode) != _KINDS[kind]:
        return False
    name = text_of(base_name(visited.path))
    return pattern is None or fnmatch.fnmatchcase(name, pattern)
