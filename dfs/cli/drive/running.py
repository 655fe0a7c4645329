"""`dfs drive run` and `dfs drive status`.

Both exit with 0 if all is synced, 4 if some files cannot be, 3 if the gateway cannot be reached,
and 1 if a folder is stopped or paused. `status` does so only with `--wait`.
"""

import gc
import logging
import signal
import sys
import time
from collections.abc import Sequence

import click
import trio
from filelock import Timeout

from dfs.cli import output
from dfs.cli.drive import folders, reports
from dfs.cli.exits import Exit
from dfs.remote.drive import desktop
from dfs.remote.drive.real import process, settings
from dfs.remote.drive.real.machine import Limit
from dfs.remote.drive.real.settings import Order, Own
from dfs.remote.drive.status import Status

POLL_S = 0.05
_EXITS = {"synced": Exit.OK, "incomplete": Exit.PARTIAL, "offline": Exit.UNREACHABLE}


def _exit_for(statuses: Sequence[Status]) -> int:
    return max((_EXITS.get(one.phase, Exit.FAILURE) for one in statuses), default=Exit.OK)


@click.command()
@click.option("--once", is_flag=True, help="End when all is synced, or nothing more can be.")
@click.option("--quiet", "-q", is_flag=True, help="Show no progress.")
@click.option("--no-notifications", is_flag=True, help="Show none on the desktop.")
def run(once: bool, quiet: bool, no_notifications: bool = False) -> None:
    """Sync all folders of this machine.

    With --once, the exit code is 0 if all is synced, 4 if some files cannot be, 3 without a
    gateway, and 1 if a folder is stopped or paused. A second `run` waits, and takes over when the
    first ends. To act as a second device, set another XDG_CONFIG_HOME.
    """
    logging.basicConfig(format="dfs: %(message)s")
    gc.freeze()  # imported objects stay for ever
    gc.set_threshold(20_000, 20, 20)  # a plan has several objects for each file, in no cycle
    show = reports.Progress(quiet=quiet, once=once)
    if not once:
        if not settings.read_machine().folders:
            output.remark("no folder is synced yet: `dfs drive add FOLDER` begins")
        trio.run(_until_signal, show, desktop.has_bus() and not no_notifications)
        return
    statuses = []
    for own in folders.all_folders():
        statuses.append(status := _sync(own, show))
        show.clear()
        is_silent = quiet and status.phase == "synced" and not status.conflicts
        if status.phase in ("synced", "incomplete") and not is_silent:
            output.lines(reports.lines(own, status))
        elif status.phase != "synced":
            output.complain(f"{own.folder}: {status.phase}: {status.message}")
    raise click.exceptions.Exit(_exit_for(statuses))


async def _until_signal(show: process.Show, notifies: bool) -> None:
    async with trio.open_nursery() as nursery:
        if notifies:
            from dfs.remote.drive.desktop.notifications import Notifier

            show = notifier = Notifier(show)
            nursery.start_soon(notifier.run)
        nursery.start_soon(process.run_all, show)
        if sys.platform == "win32":
            await trio.sleep_forever()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGHUP])
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            await anext(signals)
        nursery.cancel_scope.cancel()


def _sync(own: Own, show: process.Show, inner: bytes = b"") -> Status:
    """Sync a folder, or have the client do it that is running."""
    limits = Limit(), Limit()
    while True:
        try:
            status = trio.run(lambda: process.Syncer(own.folder, limits, show).attempt(once=True))
        except Timeout:
            status = _awaited(own, show, inner)
        if status is not None:
            return status


def _awaited(own: Own, show: process.Show, inner: bytes) -> Status | None:
    """Return the running client's status once it is done with that path; None if it ends."""
    order = own.give(Order("check"))
    while True:
        began_s = time.process_time()
        is_running, report = own.is_running(), own.last_report()
        is_current = report is not None and order in report.orders
        if report and is_current and reports.narrowed(own, report.status, inner).phase != "syncing":
            return report.status
        if not is_running:
            return None
        if report is not None:
            show(own.folder, report.status)
        time.sleep(max(POLL_S, 20 * (time.process_time() - began_s)))  # a report may be long


@click.command()
@click.argument("path", required=False)
@click.option("--wait", is_flag=True, help="First sync all that has changed before this call.")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def status(path: str | None, wait: bool, as_json: bool) -> None:
    """Show what is not synced, and why. With PATH only that, and all that is below it.

    With --wait, the exit codes are those of `run --once`. Conflict copies do not change them:
    scripts find those in "conflicts" of --json.
    """
    found = folders.below(path)
    show, results = reports.Progress(quiet=as_json, once=True), []
    for own, inner in found:
        now = _sync(own, show, inner) if wait else process.last_status(own)
        show.clear()
        results.append((own, reports.narrowed(own, now, inner), inner))
    texts = [text for own, now, inner in results for text in reports.lines(own, now, inner, path)]
    output.result([reports.fields(own, now) for own, now, _ in results], texts, as_json)
    raise click.exceptions.Exit(_exit_for([now for _, now, _ in results]) if wait else Exit.OK)


COMMANDS = run, status
