"""`dfs audit`: turns the audit trail on and off, asks it questions, and verifies it."""

import errno
import json
import os
import posixpath
import stat
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import click
from msgspec.structs import asdict, replace

from dfs.admin import audit_settings
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators.accounts import registry_of
from dfs.cli.parsing import GroupWithDefault
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, SilentShards, in_session, shard_filter
from dfs.cli.times import any_time_ns
from dfs.client import Client
from dfs.errors import os_failure, printable
from dfs.files.audit import reading
from dfs.files.audit.records import ACTIONS, Record, path_text
from dfs.gateway.accounts.accounts import Names
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.messages.audit import AuditSettings, AuditStatus

HEARD_S = 1.5  # until clients have heard of a change, with their heartbeats
_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON.")


class _Group(GroupWithDefault):
    """Without a subcommand, records are shown."""

    def completed(self, words: list[str]) -> list[str]:
        is_meant = bool(words) and (not words[0].startswith("-") or words[0] == "--help")
        return words if is_meant else ["show", *words]


@click.group("audit", cls=_Group)
def command() -> None:
    """Who did what to which path, when and from where: dfs audit --user NAME --since 2d."""


async def _status(session: CommandSession) -> AuditStatus:
    if session.caller.uid not in (0, (await session.tree.find(b"/")).uid):
        raise click.UsageError("Only root and the owner of / use the audit trail: use sudo.")
    return await reading.status_of(session.client)


async def _person(session: CommandSession, name: str) -> Callable[[int, int], bool]:
    if name.isascii() and name.isdecimal():
        return lambda uid, _time_ns: uid == int(name)
    found = await registry_of(session).accounts.ever_called(name)
    if found is None:
        raise click.UsageError(f"Nobody is called {name!r}, or ever was: check it, or give a uid.")
    return found


@command.command("show")
@shard_filter
@in_session
@click.option("--user", metavar="NAME", help="Only what this person has done; also a uid.")
@click.option("--path", help="Only at or below this path.")
@click.option(
    "--action",
    "actions",
    multiple=True,
    type=click.Choice(ACTIONS),
    metavar="ACTION",
    help="Only these, such as delete.",
)
@click.option(
    "--since", "since_ns", metavar="TIME", callback=any_time_ns, help="2d, 14:30, a date."
)
@click.option("--until", "until_ns", metavar="TIME", callback=any_time_ns, help="The same.")
@click.option("--follow", is_flag=True, help="Go on with new records, until Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="A line of JSON for each record.")
@click.option("--csv", "as_csv", is_flag=True, help="For a spreadsheet.")
async def show_command(session: CommandSession, /, **given: Any) -> int:
    """Print records, the oldest first."""
    if not (await _status(session)).settings.is_on:
        output.remark("the audit trail is off: `dfs audit on` begins it")
    path = (
        posixpath.normpath(b"/" + (await in_cluster(session, given["path"], "any")).lstrip(b"/"))
        if given["path"]
        else b""
    )
    person = None if given["user"] is None else await _person(session, given["user"])
    times = given["since_ns"] or 0, given["until_ns"] or 2**63
    question = reading.Question(
        None, path_text(path), given["actions"], *times, is_by_person=person
    )
    names = Names(registry_of(session).accounts)
    output.lines([reading.CSV_HEAD] * given["as_csv"])
    silent = SilentShards(session)
    how = {
        "follows": given["follow"],
        "on_failure": silent.add if session.client.shards[1:] else None,
    }
    async for page in reading.oldest_first(session.client, question, **how):
        show = reading.as_csv if given["as_csv"] else _as_json if given["as_json"] else _as_text
        output.lines([show(one, await names.of(one.uid, one.time_ns)) for one in page])
    return silent.exit_code()


def _as_json(one: Record, user: str) -> str:
    time = datetime.fromtimestamp(one.time_ns / 1e9, UTC).isoformat()
    return json.dumps({"time": time, "user": user} | asdict(one))


def _as_text(one: Record, user: str) -> str:
    parts = one.path, one.to and f"-> {one.to}", one.detail and f"({one.detail})"
    what, where = " ".join(filter(None, parts)), one.source
    return printable(f"{output.timestamp(one.time_ns)}  {user:10} {one.action:8} {what}  [{where}]")


@command.command("on")
@in_session
@click.argument("directories", metavar="[DIR]...", nargs=-1)
@click.option("--reads/--no-reads", default=None, help="Also downloads through gateways.")
@click.option("--keep", type=click.IntRange(1, 36_500), metavar="DAYS", help="At first 365.")
async def on_command(
    session: CommandSession, directories: tuple[str, ...], reads: bool | None, keep: int | None
) -> None:
    """Record changes: everywhere, or in these directories besides those that are audited."""
    old, folders = (await _status(session)).settings, list[int]()
    for text in directories:
        found = await session.tree.find(await in_cluster(session, text))
        if not stat.S_ISDIR(found.mode):
            raise os_failure(errno.ENOTDIR, text)
        folders.append(found.inode)
    if folders and old.is_on and not old.folders:
        output.remark("everything is audited already: `dfs audit off` first, to narrow that down")
        folders = []
    is_only_option = old.is_on and not directories and (reads, keep) != (None, None)
    kept = old.folders if old.is_on and (folders or is_only_option) else ()
    reads = old.reads if reads is None else reads
    new = AuditSettings(True, tuple(dict.fromkeys((*kept, *folders))), reads, keep or old.keep_days)
    await audit_settings.change(session.client, new)
    await session.env.clock.sleep(HEARD_S)
    await _print(session, await _status(session), as_json=False)


@command.command("off")
@in_session
async def off_command(session: CommandSession) -> None:
    """Record nothing more. The records stay for their time."""
    settings = (await _status(session)).settings
    await audit_settings.change(session.client, replace(settings, is_on=False, folders=()))


@command.command("status")
@shard_filter
@in_session
@_json_option
async def status_command(session: CommandSession, as_json: bool) -> None:
    """Show what is recorded, and for how long."""
    await _print(session, await _status(session), as_json=as_json)


async def _print(session: CommandSession, status: AuditStatus, *, as_json: bool) -> None:
    client, settings, finder = session.client, status.settings, AncestryFinder(session.client)
    paths = list(filter(None, [os.fsdecode(await finder.path_of(one)) for one in settings.folders]))
    where = (
        printable(", ".join(paths)) or "removed directories" if settings.folders else "all files"
    )
    what = "changes and reads" if settings.reads else "changes"
    lines = [
        f"the audit trail records {what} of {where}" if settings.is_on else "the audit trail is off"
    ]
    others = {one.shard: await reading.status_of(one) for one in (await client.clients())[1:]}
    lines += await _about_shards(client, settings, others)
    each = status, *others.values()
    records = sum(one.last - one.expired for one in each)
    problem = next((one.problem for one in each if one.problem), "")
    count = output.counted(records, "record")
    lines += [f"it has {count}, and keeps them for {settings.keep_days} days"] * bool(status.trail)
    lines += [f"records cannot be moved into files: {problem}"] * bool(problem)
    figures = {"records": records, "waiting": sum(one.last - one.moved for one in each)}
    output.result(
        asdict(settings) | figures | {"folders": paths, "problem": problem}, lines, as_json
    )


async def _about_shards(
    client: Client, settings: AuditSettings, others: dict[int, AuditStatus]
) -> list[str]:
    lines = list[str]()
    if others and settings.folders and await audit_settings.is_for_all_volumes(client, settings):
        lines.append("other shards record all their files, since such a directory can get volumes")
    for shard, own in others.items():
        if own.settings != await audit_settings.wanted_in(client, settings, shard):
            lines.append(f"shard {shard} has other settings: run `dfs shard sync`")
    return lines


@command.command("verify")
@shard_filter
@in_session
@click.option("--hash", "known", help="One that it has printed before: it must still be there.")
@_json_option
async def verify_command(session: CommandSession, known: str | None, as_json: bool) -> int:
    """Find gaps and edits, and print the last hash. Exit code 1 for a problem.

    Root can rewrite the whole chain. Keep the hash elsewhere, and give it to --hash next time.
    """
    await _status(session)
    verdict = await reading.verify(session.client)
    if known is not None and known.strip().lower() not in verdict.digests:
        verdict.problems.append("no file has that hash: the trail was rewritten, or it has expired")
    files = output.counted(len(verdict.digests), "file")
    summary = f"{output.counted(verdict.records, 'record')} in {files}"
    lines = [*verdict.problems, f"{summary}; the last hash is {verdict.last or 'none yet'}"]
    value = {"records": verdict.records, "problems": verdict.problems, "hash": verdict.last}
    if others := list(verdict.lasts.items())[1:]:
        lines += (f"that of shard {shard} is {last or 'none yet'}" for shard, last in others)
        value["hashes"] = verdict.lasts
    output.result(value, lines, as_json)
    return Exit.FAILURE if verdict.problems else Exit.OK
