"""`dfs search`: finds files by words and filters, and runs the process that indexes them."""

from __future__ import annotations

import errno
import os
import stat
import sys
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import click
import trio
from msgspec.structs import asdict

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import END, Count
from dfs.cli.parsing import GroupWithDefault
from dfs.cli.paths import in_cluster
from dfs.cli.target import (
    CommandSession,
    Target,
    cluster_options,
    in_each_shard,
    in_session,
    shard_filter,
)
from dfs.cli.times import any_time_ns
from dfs.client.tree import naming
from dfs.config import text_file, units
from dfs.errors import ignoring, os_failure, printable
from dfs.gateway.common.rights import Node
from dfs.gateway.search.finding import Wanted
from dfs.library.cluster_search import ClusterSearch
from dfs.messages.operations import RemoveXattr, SetXattr
from dfs.messages.search import SILENT_S, ExpectSearch, GetSearch, SearchStatus
from dfs.rules.search_query import KINDS, PAGE_MAX, Condition, SearchQuery

if TYPE_CHECKING:
    from dfs.gateway.search.engine import Engine

_BEST_HITS = 200
NICENESS = 10  # indexing yields the processor to everything else
PASSWORD_VARIABLE = "DFS_SEARCH_PASSWORD"
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


class _Group(GroupWithDefault):
    """Words that are no subcommand are searched for."""

    def completed(self, words: list[str]) -> list[str]:
        is_meant = not words or words[0] in (*self.commands, "--help")
        return words if is_meant else ["find", *words]


@click.group("search", cls=_Group)
def command() -> None:
    """Find files by their names, contents and tags: dfs search WORDS.

    `dfs search find --help` lists the filters, such as --tag KEY=VALUE.
    """


def _conditions(
    _: click.Context, __: click.Parameter, texts: tuple[str, ...]
) -> tuple[Condition, ...]:
    return tuple(Condition.parse(os.fsencode(text)) for text in texts)


_condition_option = partial(
    click.option, multiple=True, metavar="KEY[=VALUE]", callback=_conditions
)
_size_option = partial(click.option, type=units.size, metavar="SIZE")
_time_option = partial(click.option, callback=any_time_ns, metavar="TIME")


@command.command("find")
@in_session
@click.argument("words", nargs=-1)
@click.option("--in", "folder", default="/", metavar="DIR", help="Only below this directory.")
@click.option("--kind", type=click.Choice(KINDS), help="Only files of this kind.")
@_condition_option("--tag", "tags", help="Has exactly this S3 tag. Repeatable.")
@_condition_option("--meta", "metadata", help="The same for S3 metadata or the attribute user.KEY.")
@_size_option("--min-size", "min_bytes", help="At least this large: 500M.")
@_size_option("--max-size", "max_bytes", help="At most this large.")
@_time_option("--since", "since_ns", help="Changed since: 2d.")
@_time_option("--before", "before_ns", help="Last changed before: 2026-03-01.")
@click.option("--owner", metavar="NAME", help="Belongs to this account, user or uid.")
@click.option("--all", "wants_all", is_flag=True, help="Print all hits for WORDS, unsorted.")
@click.option("--limit", type=Count(1, END - 1), help="Print so many hits at most.")
@_json_option
async def find_command(
    session: CommandSession,
    /,
    words: tuple[str, ...],
    folder: str,
    limit: int | None,
    as_json: bool,
    wants_all: bool,
    **filters: Any,
) -> int:
    """Print the files that have all WORDS and pass all filters. A word with spaces is a phrase.

    WORDS, also with --kind and --since, print the first 200 hits: names first, then the newest.
    Any other search prints all hits, unsorted. Exit code 1 for none, 4 if the index is behind
    or only names could be searched.
    """
    question = " ".join(f'"{one}"' if " " in one and '"' not in one else one for one in words)
    question = os.fsencode(question).decode(errors="replace")
    query = SearchQuery(**filters)
    if not words and not wants_all and query == SearchQuery():
        raise click.UsageError("Give words, or a filter such as --tag KEY=VALUE.")
    search, path = ClusterSearch(session), await in_cluster(session, folder)
    printer = _Printer(as_json)
    is_exact = not words or query != SearchQuery(kind=query.kind, since_ns=query.since_ns)
    if is_exact or wants_all or (limit or 0) > PAGE_MAX:
        return await _print_pages(search, path, replace(query, words=question), limit, printer)
    wanted = Wanted(question, limit or _BEST_HITS, query.kind or "", query.since_ns)
    found = await search.best(path, wanted)
    if not found.complete:
        output.remark("there may be more: use --all, --in or more words")
    printer.add(found.files.values())
    code = printer.finish()
    if not found.in_contents:
        output.complain("only names were searched: no search process answers (`dfs search status`)")
        return Exit.PARTIAL
    return code


class _Printer:
    """Prints lines as the hits arrive, or one JSON array at the end."""

    def __init__(self, as_json: bool) -> None:
        self._as_json = as_json
        self._listed = list[dict[str, Any]]()
        self.count = 0

    def add(self, hits: Iterable[tuple[Node, str]]) -> None:
        lines = list[str]()
        for node, snippet in hits:
            self.count += 1
            if self._as_json:
                self._listed.append(_described(node, snippet))
                continue
            lines.append(output.shown(node.path))
            if snippet and sys.stdout.isatty():
                lines.append(f"    {printable(snippet)}")
        output.lines(lines)

    def finish(self) -> Exit:
        if self._as_json:
            output.emit_json(self._listed)
        return Exit.OK if self.count else Exit.FAILURE


def _described(node: Node, snippet: str) -> dict[str, Any]:
    return {
        "path": os.fsdecode(node.path),
        "inode": node.inode,
        "snippet": snippet,
        "size_bytes": node.attributes.size_bytes,
        "mtime_ns": node.attributes.mtime_ns,
        "uid": node.attributes.uid,
    }


async def _print_pages(
    search: ClusterSearch, path: bytes, query: SearchQuery, limit: int | None, printer: _Printer
) -> Exit:
    cursor = None
    while True:
        left = PAGE_MAX if limit is None else limit - printer.count
        page = await search.page(path, query, left, cursor)
        # A slow reader of the output must not stop the session's heartbeats.
        await trio.to_thread.run_sync(printer.add, page.matches)
        cursor = page.cursor
        if cursor is None or printer.count == limit:
            break
    code = printer.finish()
    if cursor is not None:
        output.remark("there may be more: raise --limit")
    if not page.is_complete:
        output.remark("files may be missing: the index is behind (`dfs search status`)")
        return Exit.PARTIAL
    return code


def _engine(engine: str, directory: str | None, shard: int) -> Engine:
    from dfs.net.http.json_client import is_private

    if engine == "tantivy":
        from dfs.gateway.search.embedded import Embedded

        if directory is None:
            raise click.UsageError("Give --index DIR, where the index is to be kept.")
        if not os.path.exists(directory):
            directory = os.path.expanduser(directory)
        os.makedirs(directory, 0o700, exist_ok=True)
        names = os.listdir(directory)
        if names and "meta.json" not in names and ".managed.json" not in names:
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
    from dfs.daemon import allocator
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
    allocator.limit_arenas(allocator.SEARCH_ARENAS)
    main = partial(allocator.returning_memory, env, allocator.SEARCH_BYTES, serve)
    sys.exit(run_process(main, reload=partial(reloading.again, env)))


@command.command("status")
@in_each_shard
@_json_option
async def status_command(session: CommandSession, as_json: bool) -> int:
    """Show the search processes, and how far they are. Exit code 1 if none runs."""
    status: SearchStatus = await session.client.cluster_call(GetSearch())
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
    from dfs.gateway.search.tags import IGNORE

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
    if (await session.client.cluster_call(GetSearch())).reports:
        output.remark(f"waiting {SILENT_S:.0f} s, to see whether the search process has stopped")
        await session.env.clock.sleep(SILENT_S)
    await session.client.cluster_call(ExpectSearch(False))
