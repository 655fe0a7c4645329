"""The options and the dialogue of `dfs rewind` and `dfs drive rewind`, and their way to a gateway.

Summaries are the JSON of `dfs.files.rewind.summary`, which the small installation lacks.
"""

import errno
import os
import re
import shlex
import sys
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Protocol

import click
import trio

from dfs.cli import output, times
from dfs.cli.exits import Exit
from dfs.config.times import FORMS, shown
from dfs.errors import Code, Failure, printable
from dfs.remote.rest import RestClient

Summary = dict[str, Any]

LISTED, LISTED_BY_GATEWAY = 20, 1000
PROGRESS_S = 0.25
STOP_S = 5.0
_SCHEDULED = re.compile(r"\d{4}-\d\d-\d\dT\d\d\.\d\dZ(-\d+)?")  # would also pass for a time
_NO_SUCH_SNAPSHOT = "there is no snapshot"  # as refusals begin in all releases
_WORDS = {
    "restore": "brought back",
    "rename": "renamed",
    "contents": "with earlier contents",
    "permissions": "with earlier permissions",
    "attributes": "with earlier attributes",
    "remove": "removed",
}
_ERRNOS = {"no_history": errno.ENOENT, "quota": errno.EDQUOT, "forbidden": errno.EACCES}


@dataclass(frozen=True)
class Options:
    """`to` is as it was typed."""

    to: str
    by: str | None
    remove_only: str | None
    yes: bool
    dry_run: bool
    as_json: bool

    def __post_init__(self) -> None:
        if self.by is not None and self.remove_only is not None:
            raise click.UsageError("Give --by or --remove-only, not both.")
        if not self.to.strip():
            raise click.BadParameter(
                f"give a snapshot, or a time such as {FORMS}.", param_hint="--to"
            )

    @property
    def limit(self) -> int:
        return sys.maxsize if self.dry_run or self.as_json else LISTED


def with_options[F: Callable[..., Any]](command: F) -> F:
    """Decorator: adds the fields of `Options`."""
    options = (
        click.option(
            "--to",
            required=True,
            metavar="TIME|SNAPSHOT",
            help="A snapshot's name, or a time such as 2h, 14:30 or 'yesterday 2pm'.",
        ),
        click.option(
            "--by",
            metavar="WHO",
            help="Undo only the changes of PERSON, DEVICE or PERSON/DEVICE. Needs the audit trail.",
        ),
        click.option(
            "--remove-only",
            metavar="PERSON",
            help="Of the files that are new since then, remove only those of this person.",
        ),
        click.option("--yes", "-y", is_flag=True, help="Do not ask."),
        click.option("--dry-run", "-n", is_flag=True, help="Only list what would change."),
        click.option("--json", "as_json", is_flag=True, help="As JSON."),
    )
    for option in reversed(options):
        command = option(command)
    return command


class Rewinder(Protocol):
    async def preview(self) -> Summary: ...

    async def run(self, on_snapshot: Callable[[str], None]) -> Summary: ...


# Gets a snapshot's name, or a time in nanoseconds.
MakeRewinder = Callable[[str | int], Awaitable[Rewinder]]


async def _previewed(make: MakeRewinder, options: Options) -> tuple[Rewinder, Summary]:
    """An existing snapshot's name wins over a time."""
    text = options.to
    try:
        rewinder = await make(text.removeprefix("@"))
        return rewinder, await rewinder.preview()
    except Failure as failure:
        is_name = text.startswith("@") or _SCHEDULED.fullmatch(text)
        if is_name or not failure.message.lower().startswith(_NO_SUCH_SNAPSHOT):
            raise
    try:
        moment = times.moment(text)
    except click.BadParameter as error:
        message = f"{_NO_SUCH_SNAPSHOT} {text!r} that you can use, and {error.message}"
        raise Failure(Code.ERRNO, printable(message.rstrip(".")), errno=errno.ENOENT) from None
    times.must_be_past(text, moment)
    times.tell(text, moment)
    # A schedule takes its snapshot some seconds after the minute that names it.
    time_ns = moment.start_ns if options.by is not None else min(moment.last_ns, time.time_ns())
    rewinder = await make(max(1, time_ns))
    return rewinder, await rewinder.preview()


async def converse(
    make: MakeRewinder, options: Options, again: list[str], decrypt: Callable[[str], str] = str
) -> int:
    """Show, ask and rewind. `again` is the command without options. Returns the exit code."""
    try:
        rewinder, summary = await _previewed(make, options)
    except Failure as failure:
        raise Failure(failure.code, times.localized(failure.message), errno=failure.errno) from None
    summary = _decrypted(summary, decrypt)
    is_last = options.dry_run or not summary["changed"]
    if is_last:
        output.result(summary, _preview(summary, options), options.as_json)
        return Exit.PARTIAL if summary["skipped"] else Exit.OK
    for line in _preview(summary, options, LISTED):
        output.remark(line)
    if not options.yes:
        await _confirm()
    told = [*_skips(summary, LISTED), *_warnings(summary)]

    def tell_undo(name: str) -> None:
        output.remark(printable(f"To undo this: {shlex.join([*again, '--to', name])}"))

    try:
        summary = _decrypted(await rewinder.run(tell_undo), decrypt)
    finally:
        show_progress(0, 0)
    news = [line for line in (*_skips(summary, LISTED), *_warnings(summary)) if line not in told]
    end = f"Rewound: {_counts(summary)}"
    if skipped := summary["skipped"]:
        end += f"; {skipped:,} {'name still differs' if skipped == 1 else 'names still differ'}"
    output.result(summary, [*news, end], options.as_json)
    return Exit.PARTIAL if summary["skipped"] else Exit.OK


async def _confirm() -> None:
    """The session lives on meanwhile. A thread that waits in `sys.stdin` would abort the exit."""
    if not sys.stdin.isatty():
        raise click.UsageError("Add --yes to rewind without a question.")
    click.echo("Rewind the folder? [y/N]: ", nl=False, err=True)
    answer = await trio.to_thread.run_sync(
        os.read, sys.stdin.fileno(), 1024, abandon_on_cancel=True
    )
    if answer.strip().lower() not in (b"y", b"yes"):
        raise click.Abort


def show_progress(done: int, of: int) -> None:
    if sys.stderr.isatty():
        sys.stderr.write("\r\x1b[K" + (f"{done:,} of {of:,} names" if done else ""))
        sys.stderr.flush()


def _decrypted(summary: Summary, decrypt: Callable[[str], str]) -> Summary:
    for one in (*summary["changes"], *summary["skips"], *summary.get("warnings", ())):
        one.update({field: decrypt(one[field]) for field in ("path", "to") if one.get(field)})
    return summary


def _preview(summary: Summary, options: Options, most: int = sys.maxsize) -> list[str]:
    when = shown(int(datetime.fromisoformat(summary["time"]).timestamp() * 1e9))
    head = f"Back to {when} (snapshot {summary['snapshot']})"
    if options.by is not None:
        head = f"Undoing the changes of {options.by} since {when}"
    width = max((len("+".join(one["actions"])) for one in summary["changes"][:most]), default=0)
    lines = [
        f"  {'+'.join(one['actions']):{width}} {one['path']}{'/' * one['is_folder']}"
        + (f" -> {one['to']}" if one["to"] else "")
        + (f" ({one['permissions']})" if one.get("permissions") else "")
        for one in summary["changes"][:most]
    ]
    if more := summary["changed"] - len(lines):
        lines.append(f"  and {more:,} more")
    listing = map(printable, (f"{head}: {_counts(summary)}", *lines))
    return [*listing, *_skips(summary, most), *_warnings(summary)]


def _warnings(summary: Summary) -> list[str]:
    found = summary.get("warnings", ())
    about = ((f"{one['path']}: " * (one["path"] != "."), one["text"]) for one in found)
    return [printable(f"Warning: {path}{times.localized(text)}") for path, text in about]


def _skips(summary: Summary, most: int) -> list[str]:
    lines = [f"Skipped {one['path']}: {one['reason']}" for one in summary["skips"][:most]]
    if more := summary["skipped"] - len(lines):
        lines.append(f"Skipped {more:,} more")
    return list(map(printable, lines))


def _counts(summary: Summary) -> str:
    counts = summary["counts"]
    parts = (f"{counts[action]:,} {words}" for action, words in _WORDS.items() if action in counts)
    return ", ".join(parts) or "nothing to change"


class AtGateway:
    """A `Rewinder` that runs jobs of the REST interface."""

    def __init__(
        self, rest: RestClient, folder_id: int | str, options: Options, to: str | int
    ) -> None:
        self._rest, self._folder_id = rest, str(folder_id)
        self._order: dict[str, object] = {
            "by": options.by,
            "limit": min(options.limit, LISTED_BY_GATEWAY),
        }
        if options.remove_only is not None:
            self._order["remove_only"] = options.remove_only
        if isinstance(to, str):
            self._order["snapshot"] = to
        else:
            self._order["time"] = datetime.fromtimestamp(to // 1000 / 1e6, UTC).isoformat()

    async def preview(self) -> Summary:
        summary = await self._job(lambda _: None, dry_run=True)
        if "remove_only" in self._order and "warnings" not in summary:  # it has ignored the field
            raise Failure(Code.CONFIG, "--remove-only needs a web gateway of dfs 0.20.0 or newer")
        self._order.setdefault("snapshot", summary["snapshot"])
        return summary

    async def run(self, on_snapshot: Callable[[str], None]) -> Summary:
        return await self._job(on_snapshot, dry_run=False)

    async def _job(self, on_snapshot: Callable[[str], None], *, dry_run: bool) -> Summary:
        route, details = f"/jobs/{uuid.uuid4()}", self._order | {"dry_run": dry_run}
        order = {"do": "rewind", "files": [self._folder_id], "rewind": details}
        try:
            job = await self._finished(route, order, on_snapshot)
        except trio.Cancelled, KeyboardInterrupt:
            with trio.move_on_after(STOP_S, shield=True), suppress(Failure):
                await self._rest.call("DELETE", route)
            raise
        for failed in job["failed"]:
            number = _ERRNOS.get(failed["code"], errno.EIO)
            raise Failure(Code.ERRNO, printable(failed["message"]), errno=number)
        if not job["results"]:
            raise Failure(Code.UNAVAILABLE, "the rewind has stopped early: repeat the command")
        return dict(job["results"][0]["rewind"])

    async def _finished(
        self, route: str, order: Summary, on_snapshot: Callable[[str], None]
    ) -> Any:
        job, is_told = await self._rest.call("PUT", route, body=order), False
        while True:
            if not is_told and (is_told := "undo_snapshot" in job):
                on_snapshot(job["undo_snapshot"])
            if job["state"] != "running":
                return job
            show_progress(job["done"], job["of"])
            await trio.sleep(PROGRESS_S)
            job = await self._rest.call("GET", route)
