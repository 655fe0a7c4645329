"""`dfs trash restore`: brings files and trees back, and names what is missing."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files import synced_paths
from dfs.cli.files.plain_names import keep_out_plain
from dfs.cli.numbers import COUNT
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster, in_cluster
from dfs.cli.target import CommandSession, FileSession, Target, WebSession, cluster_options
from dfs.cli.times import time_ns
from dfs.errors import Code, Failure, quoted
from dfs.remote.crypt.marks import NAME_MAX_BYTES
from dfs.rules.namespace.paths import base_name, join
from dfs.rules.namespace.program_names import COMPANIONS, transient_ending

if TYPE_CHECKING:
    from dfs.client.restore import Report
    from dfs.messages.trash import Missing, NameHint
    from dfs.remote.crypt.names import Names

_REASONS = {  # by the name of `Why`
    "EVICTED": "left the trash early: it was emptied, or space was short (see `dfs status`)",
    "NOT_KEPT": "not kept for so long (see `dfs trash keep`)",
    "SLOW": "removing it took over an hour, so files that were new then may be missing",
    "THINNED": "the version of that time is not kept any more; the next one is back",
    "LEFT": "left in the trash, as it may be a stale lock or journal; restore it by its name",
}
_REMEDIES = {
    errno.EEXIST: "move it away",
    errno.EDQUOT: "free space or raise the quota",
    errno.EACCES: "become its owner or root",
    errno.EPERM: "become its owner or root",
}


@dataclass(frozen=True)
class Options:
    """What `dfs trash restore` is asked for, besides paths."""

    id: int | None = None
    into: str | None = None
    since_ns: int | None = None
    removed_only: bool = False
    explain: Callable[[bytes], NameHint] | None = None  # in an encrypted folder


@click.command("restore")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("--id", type=COUNT, help="Not the newest, but this one of `dfs trash list`.")
@click.option("--to", "into", metavar="DIR", help="Into this directory, not the old place.")
@click.option(
    "--since",
    "since_ns",
    metavar="TIME",
    callback=time_ns,
    help="Undo all that PATH has lost since then: 10m (ago), 14:30, '2026-03-01 14:30'.",
)
@click.option("--removed-only", is_flag=True, help="With --since: leave overwritten files alone.")
def restore_command(target: Target, /, paths: tuple[str, ...], **given: Any) -> int:
    """Bring back files and directories, as they were when they were removed.

    Whatever does not come back is named, and the exit code is 4. The same command then goes on
    where it has stopped, also after an interruption.

    With --since, PATH may still exist. What was removed below it comes back, and files that were
    replaced or emptied get their earlier contents. The present ones stay as versions.
    """
    options = Options(**given)
    if options.id is not None and len(paths) > 1:
        raise click.UsageError("--id is for one path.")
    if options.since_ns is not None and (options.id is not None or options.into is not None):
        raise click.UsageError("--since restores in place: leave out --id and --to.")
    if options.removed_only and options.since_ns is None:
        raise click.UsageError("--removed-only needs --since.")
    if synced_paths.are_meant(target, *paths):
        return _restore_synced(paths, options)

    others = () if options.into is None else (options.into,)
    return target.run_on_files(
        lambda session: _restore_any(session, paths, options), *paths, *others
    )


async def _restore_any(session: FileSession, paths: tuple[str, ...], options: Options) -> int:
    if isinstance(session, WebSession):
        return await _restore_on_gateway(session, paths, options)
    if isinstance(session, CommandSession):
        return await restore_paths(session, paths, options)

    def stored(path: str) -> str:
        return os.fsdecode(session.fs.paths.stored(os.fsencode(path)))

    explain = partial(_hint_for, session.fs.paths.key.names)
    options = replace(options, into=options.into and stored(options.into), explain=explain)
    with output.rewording(session.fs.paths.readable):
        return await _restore_any(session.plain, tuple(map(stored, paths)), options)


def _hint_for(names: Names, stored: bytes) -> NameHint:
    from dfs.messages.trash import NameHint

    plain = names.decrypt(stored)
    if plain is None:
        return NameHint(stored, transient_ending(stored))
    logs = (plain + ending for ending in COMPANIONS)
    companions = tuple(names.encrypt(log) if len(log) <= NAME_MAX_BYTES else b"" for log in logs)
    return NameHint(stored, transient_ending(plain), companions)


def _restore_synced(paths: tuple[str, ...], options: Options) -> int:
    if options.since_ns is not None or options.into is not None:
        raise Failure(Code.CONFIG, "a synced folder's paths take neither --since nor --to")
    outcome, id = Outcome(), None if options.id is None else str(options.id)
    for path in paths:
        with outcome.attempt():
            synced_paths.run("restore", path=path, id=id)
    return outcome.exit_code()


async def _restore_on_gateway(session: WebSession, paths: tuple[str, ...], options: Options) -> int:
    if options.since_ns is not None:
        raise Failure(Code.CONFIG, "--since needs the cluster's key: name the paths to restore")
    outcome, into = Outcome(), options.into
    directory = None if into is None else await in_cluster(session, into, "setting")
    for path in await all_in_cluster(session, paths, "setting"):
        with outcome.attempt():
            await session.fs.restore_to(path, options.id, directory, replace=False)
    return outcome.exit_code()


async def restore_paths(session: CommandSession, paths: tuple[str, ...], options: Options) -> int:
    """Bring back each path. Returns the exit code."""
    outcome, is_partial = Outcome(), False
    for path in await all_in_cluster(session, paths, "setting"):
        try:
            report = await _restore(session, path, options)
        except Failure as error:
            outcome.fail(await _with_old_copy(session, _explained(error, path), path))
        else:
            outcome.succeed()
            _print_report(path, report, options)
            is_partial |= bool(report.missing)
    return Exit.PARTIAL if is_partial else outcome.exit_code()


async def _restore(session: CommandSession, path: bytes, options: Options) -> Report:
    from dfs.client.restore import Restore

    restore = Restore(session.client, session.caller, _show_progress, options.explain)
    try:
        if options.since_ns is not None:
            return await restore.since(path, options.since_ns, removed_only=options.removed_only)
        if not base_name(path):
            raise Failure(Code.ERRNO, "/ exists", errno=errno.EEXIST)
        into = None if options.into is None else await in_cluster(session, options.into, "setting")
        if into is not None:
            await keep_out_plain(session, [path], into)
        to = None if into is None else await session.tree.place(join(into, base_name(path)))
        return await restore.path(path, options.id, to)
    finally:
        _show_progress(None)


def _show_progress(report: Report | None) -> None:
    """Count on a terminal. None ends that."""
    if sys.stderr.isatty():
        text = "" if report is None else f"{output.counted(report.names, 'name')} back"
        sys.stderr.write(f"\r\x1b[K{text}")
        sys.stderr.flush()


def _explained(error: Failure, path: bytes) -> Failure:
    if error.errno != errno.EEXIST:
        return error
    text = f"{quoted(path)}: File exists (--since TIME undoes what it has lost since then"
    text += "; --to DIR brings an earlier one back elsewhere)"
    return Failure(Code.ERRNO, text, errno=errno.EEXIST)


async def _with_old_copy(session: CommandSession, error: Failure, path: bytes) -> Failure:
    from dfs.client.shards.old_copies import OldCopies
    from dfs.client.shards.places import Places

    client = session.client
    if len(client.shards) > 1 and error.errno in (errno.ENOENT, errno.EROFS, errno.EXDEV):
        with suppress(Failure):
            copies = await OldCopies.of(client, await Places.of(client))
            if hint := copies.restore_hint(b"/" + path.lstrip(b"/")):
                return Failure(error.code, f"{error.message}; {hint}", errno=error.errno)
    return error


def _print_report(path: bytes, report: Report, options: Options) -> None:
    for place, missing in sorted(report.missing.items()):
        output.complain(f"{quoted(place)}: {_reason(missing)}")
    for place in sorted(report.passed):
        output.remark(f"{quoted(place)}: {_REASONS['LEFT']}")
    parts = [f"{output.counted(report.names, 'name')} back"]
    if report.reverted:
        parts.append(f"{output.counted(report.reverted, 'file')} with earlier contents")
    if report.missing:
        parts.append(f"{len(report.missing)} missing")
    elif not (report.names or report.reverted):
        parts = ["nothing is left to restore"]
        if options.since_ns is None:
            parts.append("see --since for what it has lost since it came back")
    if len(parts) > 1 or not report.names or options.since_ns or sys.stderr.isatty():
        output.remark(f"{quoted(path)}: {', '.join(parts)}")
    if report.before:
        since = f"--since '{output.timestamp(report.before_ns)}' --removed-only"
        lost = f"{quoted(path)} had lost {output.counted(report.before, 'name')} in the hour before"
        output.remark(f"{lost}; to get these, too, add {since}")


def _reason(missing: Missing) -> str:
    what = "" if missing.name else "names in it: "
    if missing.why.name == "LEFT" and missing.errno:  # only the folder's key could tell
        return (
            "left in the trash, as it may be a stale journal or its database; "
            "repeat the command on crypt://NAME, or restore it by its name"
        )
    if missing.why.name in _REASONS:
        return what + _REASONS[missing.why.name]
    remedy = _REMEDIES.get(missing.errno)
    advice = f"; {remedy}, and repeat the command" if remedy else ""
    return f"{what}not back: {os.strerror(missing.errno)}{advice}"
