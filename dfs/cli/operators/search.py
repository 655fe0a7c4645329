"""`dfs search`: finds files by name and contents, and runs the process that indexes them."""

from __future__ import annotations

import errno
import os
import stat
import sys
from functools import partial
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import asdict

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files.restore import time_ns
from dfs.cli.paths import in_cluster
from dfs.cli.target import (
    CommandSession,
    Target,
    cluster_options,
    in_each_shard,
    in_session,
    shard_filter,
)
from dfs.client.tree import naming
from dfs.config import text_file
from dfs.errors import Code, Failure, ignoring, os_failure, printable
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import Finder, Right
from dfs.gateway.search.finding import KINDS, Searcher, Wanted
from dfs.messages.operations import RemoveXattr, SetXattr
from dfs.messages.search import SILENT_S, ExpectSearch, GetSearch, SearchStatus
from dfs.upgrade.levels import OFFICE

if TYPE_CHECKING:
    from dfs.gateway.search.engine import Engine

NICENESS = 10  # indexing yields the processor to everything else
PASSWORD_VARIABLE = "DFS_SEARCH_PASSWORD"
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


class _Group(click.Group):
    """Words that are no subcommand are searched for."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        is_meant = not args or args[0] in (*self.commands, "--help")
        return super().parse_args(ctx, args if is_meant else ["find", *args])


@click.group("search", cls=_Group)
def command() -> None:
    """Find files by their names, contents and tags: dfs search WORDS."""


@command.command("find")
@in_session
@click.argument("words", nargs=-1, required=True)
@click.option("--in", "folder", default="/", metavar="DIR", help="Only below this directory.")
@click.option("--kind", type=click.Choice(KINDS), help="Only files of this kind.")
@click.option("--since", "since_ns", metavar="TIME", callback=time_ns, help="Changed since: 2d.")
@click.option("--limit", type=click.IntRange(1, 1000), default=200, show_default=True)
@_json_option
async def find_command(
    session: CommandSession,
    words: tuple[str, ...],
    folder: str,
    kind: str | None,
    since_ns: int | None,
    limit: int,
    as_json: bool,
) -> int:
    """Print the files that have all WORDS. One with spaces is a phrase. Exit code 1 for none."""
    client, path = session.client, await in_cluster(session, folder)

    async def rights_on(_: Ancestry) -> list[Right]:
        return [Right(client.root_inode, session.caller, False)]

    finder = Finder(client, ancestries := AncestryFinder(client), rights_on)
    with naming(path):
        top = await finder.by_id((await session.tree.find(path)).inode)
    question = " ".join(f'"{one}"' if " " in one and '"' not in one else one for one in words)
    wanted = Wanted(os.fsencode(question).decode(errors="replace"), limit, kind or "", since_ns)
    found = await Searcher(client, ancestries, finder, wanted, [top]).find()
    if not found.in_contents:
        output.remark("only names were searched: no search process answers (`dfs search status`)")
    if not found.complete:
        output.remark("there may be more: use --in, --limit or more words")
    listed, lines = list[dict[str, Any]](), list[str]()
    for node, snippet in found.files.values():
        listed.append({"path": os.fsdecode(node.path), "inode": node.inode, "snippet": snippet})
        lines.append(output.shown(node.path))
        lines += [f"    {printable(snippet)}"] * (bool(snippet) and sys.stdout.isatty())
    output.result(listed, lines, as_json)
    return Exit.OK if listed else Exit.FAILURE


def _engine(engine: str, directory: str | None, shard: int) -> Engine:
    from dfs.http.json_client import is_private

    if engine == "tantivy":
        from dfs.gateway.search.embedded import Embedded

        if directory is None:
            raise click.UsageError("Give --index DIR, where the index is to be kept.")
        if not os.path.exists(directory):
            directory = os.path.expanduser(directory)
        os.makedirs(directory, 0o700, exist_ok=True)
        if os.listdir(directory) and not os.path.exists(os.path.join(directory, "meta.json")):
            raise click.UsageError(f"{directory} has other files: give an empty directory.")
        os.chmod(directory, 0o700)
        return Embedded(directory)
    from dfs.gateway.search.open_search import OpenSearch

    if not is_private(engine):
        raise click.UsageError("--engine is tantivy or https://HOST:PORT; http only on localhost.")
    if ":" in engine.partition("//")[2].rpartition("@")[0]:
        raise click.UsageError(f"Others can see a password in --engine: use {PASSWORD_VARIABLE}.")
    password = os.fsencode(os.environ.get(PASSWORD_VARIABLE, ""))
    return OpenSearch(engine, text_file.secret_in(password, PASSWORD_VARIABLE), shard)


@command.command("run")
@shard_filter
@cluster_options
@click.option("--index", "directory", metavar="DIR", help="Where tantivy keeps the index.")
@click.option(
    "--engine",
    default="tantivy",
    show_default=True,
    help=f"Or OpenSearch: https://[USER@]HOST:PORT[/INDEX], with {PASSWORD_VARIABLE}.",
)
@click.option("--listen", default="127.0.0.1:0", metavar="HOST:PORT", help="Where gateways ask.")
@click.option("--advertise", default="", metavar="HOST:PORT", help="That address, as they see it.")
@click.option("--metrics-listen", default="", metavar="HOST:PORT", help="Where to show /metrics.")
@click.option("--verbose", is_flag=True, help="Log debug lines too.")
def run_command(
    target: Target, /, directory: str | None, engine: str, verbose: bool, **addresses: str
) -> None:
    """Index all files and answer searches, in the foreground until SIGTERM.

    By default only gateways on this machine reach it. Each shard needs its own.
    """
    from dfs.daemon.process import log_as, run_process
    from dfs.daemon.reloading import Reloading
    from dfs.gateway.search import process
    from dfs.runtime.real import RealEnv
    from dfs.runtime.real.sd_notify import Ready

    if addresses["listen"].startswith(("0.0.0.0:", "[::]:")) and not addresses["advertise"]:
        raise click.UsageError("Gateways cannot connect to that --listen: add --advertise.")
    reloading = Reloading(partial(target.settings, log_level="debug" if verbose else None))
    shard = reloading.config.shard if target.shard is None else target.shard
    wanted = process.Wanted(_engine(engine, directory, shard), shard=shard, **addresses)
    env = RealEnv("search")
    log_as("search", reloading.config)
    os.nice(NICENESS)
    serve = partial(process.run, env, reloading.config, wanted, task_status=Ready())
    sys.exit(run_process(serve, reload=partial(reloading.again, env)))


async def _ask(session: CommandSession, message: GetSearch | ExpectSearch) -> Any:
    if session.client.shared.sessions.level < OFFICE:
        raise Failure(Code.CONFIG, "search needs dfs 0.9.0 on all masters and chunkservers")
    return await session.client.cluster_call(message)


@command.command("status")
@in_each_shard
@_json_option
async def status_command(session: CommandSession, as_json: bool) -> int:
    """Show the search processes, and how far they are. Exit code 1 if none runs."""
    status: SearchStatus = await _ask(session, GetSearch())
    rows = [["address", "engine", "files", "waiting", "state"]]
    for one in status.reports:
        state = one.problem or ("follows changes" if one.is_whole else "builds the index")
        rows.append([one.address, one.engine, f"{one.documents:,}", f"{one.waiting:,}", state])
    lines = output.table(rows) if status.reports else ["no search process runs: `dfs search run`"]
    output.result([asdict(one) for one in status.reports], lines, as_json)
    return Exit.OK if status.reports else Exit.FAILURE


@command.command("ignore")
@in_session
@click.argument("directory", metavar="DIR")
@click.option("--undo", is_flag=True, help="Index it again.")
async def ignore_command(session: CommandSession, directory: str, undo: bool) -> None:
    """Keep a directory and all below it out of the index."""
    from dfs.gateway.search.documents import IGNORE

    path = await in_cluster(session, directory)
    found, caller = await session.tree.find(path), session.caller
    with naming(path), ignoring(errno.ENODATA):
        if not stat.S_ISDIR(found.mode):
            raise os_failure(errno.ENOTDIR)
        ignored = SetXattr(found.inode, IGNORE, b"ignore", 0, caller)
        await session.client.perform(RemoveXattr(found.inode, IGNORE, caller) if undo else ignored)


@command.command("forget")
@in_each_shard
async def forget_command(session: CommandSession) -> None:
    """Have `dfs status` no longer miss a search process that was stopped for good."""
    if (await _ask(session, GetSearch())).reports:
        output.remark(f"waiting {SILENT_S:.0f} s, to see whether the search process has stopped")
        await session.env.clock.sleep(SILENT_S)
    await _ask(session, ExpectSearch(False))
