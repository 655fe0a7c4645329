"""`dfs drive rewind`: rewinds the cluster's side of a synced folder. Syncing does the rest."""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import click
import trio

from dfs.cli.drive import counterparts, folders
from dfs.cli.rewinding import AtGateway, Options, Rewinder, Summary, converse, with_options
from dfs.errors import Failure, text_of
from dfs.remote.drive.nodes import REMOTE
from dfs.remote.drive.real import encrypted
from dfs.remote.drive.real.machine import logged_in
from dfs.remote.drive.real.settings import Own
from dfs.remote.rest import RestClient


@click.command()
@click.argument("path")
@with_options
def rewind(path: str, **given: Any) -> int:
    """Put a folder back as it was, in the cluster and so on all devices.

    A time reaches the newest snapshot before it. The command shows that moment and what will
    change, and asks. A rewind can be rewound. It cannot undo changes that this device has not
    sent yet, and says so. The exit code is then 4.
    """
    options = Options(**given)
    own, inner = folders.containing(path)
    unsent = _unsent(own, inner)
    key = encrypted.key_of(own.read())
    decrypt: Callable[[str], str] = str
    if key is not None:
        decrypt = partial(key.names.decrypt_within, shown=text_of)

    async def work(rest: RestClient) -> int:
        id, _ = await counterparts.find(rest, own, inner)
        again = ["dfs", "drive", "rewind", path]

        async def make(to: str | int) -> Rewinder:
            return _OnDevice(AtGateway(rest, id, options, to), unsent)

        try:
            return await converse(make, options, again, decrypt)
        except Failure as failure:
            raise Failure(failure.code, decrypt(failure.message), errno=failure.errno) from None

    with logged_in(own.read().url) as rest:
        return trio.run(work, rest)


class _OnDevice:
    """A `Rewinder` whose summaries count unsent changes as a difference that remains."""

    def __init__(self, rewinder: Rewinder, unsent: str) -> None:
        self._rewinder, self._unsent = rewinder, unsent

    async def preview(self) -> Summary:
        return self._completed(await self._rewinder.preview())

    async def run(self, on_snapshot: Callable[[str], None]) -> Summary:
        return self._completed(await self._rewinder.run(on_snapshot))

    def _completed(self, summary: Summary) -> Summary:
        if self._unsent:
            summary["skips"].insert(0, {"path": ".", "reason": self._unsent})
            summary["skipped"] += 1
        return summary


def _unsent(own: Own, inner: bytes) -> str:
    """Return why this device may have changes below that path which the cluster lacks, or ""."""
    report = own.last_report()
    if report is None:
        return ""
    status = report.status
    if any(status.held_changes[REMOTE:]) or any(status.held[REMOTE:]):
        return "this device holds changes that the cluster lacks; `dfs drive undo` takes them back"
    is_behind = status.phase not in ("synced", "incomplete")
    if is_behind or (not own.is_running() and _has_changed_since_sync(own, inner)):
        remedy = "let it sync, with `dfs drive run --once` if it is stopped, and repeat the rewind"
        return f"this device may have changes that it has not sent, and will send later; {remedy}"
    return ""


def _has_changed_since_sync(own: Own, inner: bytes) -> bool:
    """The client writes its status at the end of each run."""
    with suppress(OSError):
        synced_ns = (own.path / "status.json").stat().st_mtime_ns
        for folder, below, files in os.walk(os.path.join(own.folder, os.fsdecode(inner))):
            below[:] = (name for name in below if name != own.path.name)
            for name in (".", *files):
                found = os.lstat(os.path.join(folder, name))
                if max(found.st_mtime_ns, found.st_ctime_ns) > synced_ns:
                    return True
        return False
    return True
