"""`dfs drive exclude`, `include`, `pause`, `resume`, `confirm` and `undo`."""

import os

import click

from dfs.cli import output
from dfs.cli.drive import folders
from dfs.errors import Code, Failure, quoted
from dfs.remote.drive.names import SHARED, folded
from dfs.remote.drive.real.process import GONE
from dfs.remote.drive.real.settings import Order, Own
from dfs.remote.drive.status import Status


@click.command()
@click.argument("path")
def exclude(path: str) -> None:
    """Keep PATH at the cluster only. What is synced of it is removed here."""
    own, inner = folders.containing(path)
    if not inner:
        raise Failure(Code.CONFIG, "that is the whole folder: `dfs drive remove` stops syncing it")
    settings, is_there = own.read(), os.path.lexists(path)
    if settings.has_shares and inner.partition(b"/")[0] == SHARED:
        raise Failure(Code.CONFIG, "that is the place of shares: `dfs drive remove` gives one up")
    if inner in settings.excluded:  # what had that path first may have another one by now
        settings.excluded.append(own.followed().present_path(inner))
    settings.excluded = list(dict.fromkeys((*settings.excluded, inner)))
    own.write(settings)
    output.line(f"{output.shown(inner)} is excluded{_when(own)}")
    if not is_there:
        output.remark("nothing here had that name; `dfs drive include` takes it back")


@click.command()
@click.argument("path")
def include(path: str) -> None:
    """Sync an excluded PATH again."""
    own, inner = folders.containing(path)
    settings = own.read()
    present = own.followed().present_path
    meant = [one for one in settings.excluded if inner in (one, present(one))]
    meant = meant or [one for one in settings.excluded if folded(present(one)) == folded(inner)]
    if not meant:
        names = ", ".join(quoted(present(one)) for one in settings.excluded) or "nothing"
        raise Failure(Code.CONFIG, f"{path} was not excluded; excluded is {names}")
    settings.excluded = [one for one in settings.excluded if one not in meant]
    own.write(settings)
    output.line(f"{output.shown(inner)} is included{_when(own)}")


def _when(own: Own) -> str:
    return "" if own.is_running() else " from the next `dfs drive run` on"


def set_paused(folder: str | None, is_paused: bool) -> None:
    gone = []
    for own in folders.meant(folder):
        if not own.settings_path.exists():
            gone.append(own.folder)
            continue
        outer = own.outer()
        if outer is not None and folder is None and is_paused:
            continue  # it pauses with its outer folder
        if outer is not None and not is_paused and outer.is_paused():
            raise Failure(Code.CONFIG, f"all of {outer.folder} is paused: resume that")
        settings = own.read()
        settings.is_paused = is_paused
        own.write(settings)
        output.line(f"{own.folder} is {'paused' if is_paused else 'no longer paused'}")
    if gone:
        raise Failure(Code.ERRNO, f"{', '.join(gone)}: {GONE}")


@click.command()
@click.argument("folder", required=False)
def pause(folder: str | None) -> None:
    """Stop syncing FOLDER, or all, until `resume`. Its disk can be unmounted then."""
    set_paused(folder, True)


@click.command()
@click.argument("folder", required=False)
def resume(folder: str | None) -> None:
    """Go on syncing FOLDER, or all."""
    set_paused(folder, False)


def _last_status(folder: str) -> tuple[Own, Status]:
    (own,) = folders.meant(folder)
    report = own.last_report()
    return own, Status("syncing") if report is None else report.status


@click.command()
@click.argument("folder")
def confirm(folder: str) -> None:
    """Carry out the removals and changes that wait, or accept another folder at the cluster."""
    own, status = _last_status(folder)
    if not status.held_files and not status.offered:
        raise Failure(Code.CONFIG, f"nothing in {own.folder} waits for a confirmation")
    own.give(Order("confirm", status.held or [0, 0], status.offered, status.held_changes))
    what = " and ".join(
        f"{output.counted(sum(numbers), 'file')} will be {done}"
        for numbers, done in ((status.held, "removed"), (status.held_changes, "changed"))
        if any(numbers)
    )
    output.line(f"{'the new folder is used' if status.offered else what}{_when(own)}")


@click.command()
@click.argument("folder")
def undo(folder: str) -> None:
    """Copy back the files whose removal or change waits. Spoiled files go to the trash."""
    own, status = _last_status(folder)
    if not status.held_files:
        text = f"no removal or change in {own.folder} waits; earlier files are in the trash"
        raise Failure(Code.CONFIG, text)
    own.give(Order("undo"))
    output.line(f"{output.counted(status.held_files, 'file')} will be copied back{_when(own)}")


COMMANDS = exclude, include, pause, resume, confirm, undo
