"""`dfs scrub`: the background verification of all replicas, and the quarantine.

Every chunkserver is asked directly, so this also works without a leader. The exit code is 4 when
some of them could not be asked, and 3 when none could.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import click
import msgspec
import trio

from dfs.cli import output
from dfs.cli.exits import exit_for_answers
from dfs.cli.numbers import ID
from dfs.cli.operators.chunkserver_queries import ServerReply, ask_servers
from dfs.cli.target import Target, all_shards_option, each_shard_change_options, each_shard_options
from dfs.client.paging import Pages
from dfs.errors import printable
from dfs.messages.scrubbing import (
    ClearQuarantine,
    ControlScrub,
    DiskScrub,
    GetScrubStatus,
    ListQuarantine,
    QuarantineCleared,
    QuarantinedFile,
    QuarantinePage,
    ScrubAction,
    ScrubPass,
    ScrubStatus,
)
from dfs.net.rpc import Connection
from dfs.net.rpc.codec import Message
from dfs.runtime.real import RealEnv

ASK_TIMEOUT_S = 5.0
PAGE = 256
WHOLE_REPLICA = -1

_server_option = click.option("--server", type=ID, metavar="ID", help="Only this chunkserver.")
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


@click.group("scrub")
def command() -> None:
    """Verify all replicas in the background: start, pause, watch.

    Each chunkserver reads its disks by itself, at a bounded rate, and has what is damaged replaced
    from good replicas.
    """


@command.command()
@each_shard_options
@all_shards_option
@_server_option
@_json_option
def status(target: Target, server: int | None, as_json: bool) -> int:
    """Show how far the scrub of each disk is, and what it found."""
    return _progress(target, server, GetScrubStatus(), as_json)


@command.command()
@each_shard_change_options
@_server_option
@_json_option
def start(target: Target, server: int | None, as_json: bool) -> int:
    """Begin a pass now, where none is in progress; ends a pause."""
    return _progress(target, server, ControlScrub(ScrubAction.START), as_json)


@command.command()
@each_shard_change_options
@_server_option
@_json_option
def pause(target: Target, server: int | None, as_json: bool) -> int:
    """Hold the scrub where it is, over restarts too, until `resume` or `start`."""
    return _progress(target, server, ControlScrub(ScrubAction.PAUSE), as_json)


@command.command()
@each_shard_change_options
@_server_option
@_json_option
def resume(target: Target, server: int | None, as_json: bool) -> int:
    """Let a paused scrub go on."""
    return _progress(target, server, ControlScrub(ScrubAction.RESUME), as_json)


@command.command()
@each_shard_options
@all_shards_option
@_server_option
@_json_option
@click.option("--clear", is_flag=True, help="Delete all that is set aside.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before deleting.")
def quarantine(target: Target, server: int | None, as_json: bool, clear: bool, yes: bool) -> int:
    """List what was set aside: damaged blocks, and replica files that could not be read.

    With --clear, delete it.
    """
    if not clear:
        replies = _run(target, server, _quarantined)
        return _show(replies, _files_as_list, quarantine_report(replies), as_json)
    if not yes:
        which = "all chunkservers" if server is None else f"chunkserver {server}"
        refusal = "--clear deletes; where nobody can be asked, give --yes too."
        output.confirm(f"Delete what {which} set aside?", refusal)
    return _clear(target, server, as_json)


# -- requests


def _run[T](
    target: Target, server: int | None, ask: Callable[[Connection], Awaitable[T]]
) -> list[ServerReply[T]]:
    settings = target.settings()
    timeout_s = min(ASK_TIMEOUT_S, target.timeout_s)
    return trio.run(ask_servers, RealEnv("cli"), settings, timeout_s, server, ask)


async def _call(connection: Connection, message: Message) -> Any:
    return (await connection.call(message, timeout_s=ASK_TIMEOUT_S)).message


def _progress(target: Target, server: int | None, message: Message, as_json: bool) -> int:
    """Send a message that servers answer with the state of their scrubs, and show these."""
    replies: list[ServerReply[ScrubStatus]] = _run(target, server, partial(_call, message=message))
    return _show(replies, lambda answer: answer.disks, status_report(replies), as_json)


async def _quarantined(connection: Connection) -> list[tuple[str, QuarantinedFile]]:
    """Return a server's files in quarantine, each with its disk."""

    def following(asked: ListQuarantine, page: QuarantinePage) -> ListQuarantine | None:
        is_last = page.complete or not page.files
        return None if is_last else msgspec.structs.replace(asked, after=page.files[-1].name)

    call, found = partial(_call, connection), []
    for disk in (await call(GetScrubStatus())).disks:
        async for page in Pages(call, ListQuarantine(disk.path, "", PAGE), following):
            found += [(disk.path, file) for file in page.files]
    return found


def _clear(target: Target, server: int | None, as_json: bool) -> int:
    clear = partial(_call, message=ClearQuarantine(""))
    replies: list[ServerReply[QuarantineCleared]] = _run(target, server, clear)
    lines = [
        f"chunkserver {each.server}: {done.files} files, {output.human_bytes(done.bytes)} deleted"
        for each in replies
        if (done := each.answer) is not None
    ]
    return _show(replies, msgspec.structs.asdict, lines, as_json)


# -- output


def _show[T](
    replies: Sequence[ServerReply[T]], shown: Callable[[T], Any], lines: list[str], as_json: bool
) -> int:
    """Print the answers, and name the servers that gave none. Returns the exit code."""
    output.result([_as_dict(each, shown) for each in replies], lines, as_json)
    for each in replies:
        if each.answer is None:
            output.complain(f"chunkserver {each.server} at {each.address}: {each.problem}")
    return exit_for_answers(sum(each.answer is None for each in replies), len(replies))


def _as_dict[T](reply: ServerReply[T], shown: Callable[[T], Any]) -> dict[str, Any]:
    answer = None if reply.answer is None else shown(reply.answer)
    return {
        "server": reply.server,
        "address": reply.address,
        "problem": reply.problem,
        "answer": answer,
    }


def _files_as_list(found: list[tuple[str, QuarantinedFile]]) -> Any:
    return [{"disk": disk, **msgspec.structs.asdict(file)} for disk, file in found]


def status_report(replies: Sequence[ServerReply[ScrubStatus]]) -> list[str]:
    """Return a line for each disk, with the results of its passes."""
    heads = ["server", "disk", "scrub", "done", "rate", "left", "last pass", "damaged", "set aside"]
    rows = [heads]
    for each in replies:
        for disk in each.answer.disks if each.answer else ():
            rows.append([str(each.server), printable(disk.path), *_of_disk(disk)])
    return output.table(rows, right=frozenset({3, 4, 5, 7}))


def _of_disk(disk: DiskScrub) -> list[str]:
    in_progress = bool(disk.current.began_ns)
    aside = disk.quarantined_blocks + disk.quarantined_replicas
    return [
        disk.state,
        f"{disk.fraction * 100:.0f}%" if in_progress else "",
        f"{output.human_bytes(int(disk.bytes_per_s))}/s" if disk.state == "running" else "",
        _left(disk),
        last_pass(disk.last),
        f"{disk.damaged_blocks} blocks" if disk.damaged_blocks else "0",
        f"{aside} files, {output.human_bytes(disk.quarantined_bytes)}" if aside else "nothing",
    ]


def _left(disk: DiskScrub) -> str:
    """Return the time until the pass ends, or until the next one begins."""
    if disk.state == "running" and disk.eta_s >= 0:
        return duration(disk.eta_s)
    return f"next in {duration(disk.next_in_s)}" if disk.state == "waiting" else ""


def last_pass(done: ScrubPass) -> str:
    """Describe the last complete pass: its start, duration and result."""
    if not done.ended_ns:
        return "none yet"
    took = duration((done.ended_ns - done.began_ns) / 1e9)
    size = output.human_bytes(done.bytes)
    began = output.timestamp(done.began_ns)
    return f"{began}, {took}, {done.replicas} replicas, {size}, {done.found} found damaged"


def duration(seconds: float) -> str:
    """Format a time span with at most two units: 12s, 3m 20s, 4h 5m, 12d 3h."""
    left = int(seconds)
    parts: list[str] = []
    for name, size in (("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)):
        count, left = divmod(left, size)
        if count or parts:
            parts.append(f"{count}{name}")
    return " ".join(parts[:2]) if parts else "0s"


def quarantine_report(
    replies: Sequence[ServerReply[list[tuple[str, QuarantinedFile]]]],
) -> list[str]:
    """Return a line for each quarantined file."""
    rows = [["server", "chunk", "block", "bytes", "when", "file", "why"]]
    for each in replies:
        for disk, file in each.answer or ():
            rows.append(
                [
                    str(each.server),
                    f"{file.handle:x}",
                    "all" if file.block == WHOLE_REPLICA else str(file.block),
                    str(file.bytes),
                    output.timestamp(file.when_ns) if file.when_ns else "?",
                    printable(f"{disk}/quarantine/{file.name}"),
                    printable(file.why),
                ]
            )
    return output.table(rows, right=frozenset({3}))
