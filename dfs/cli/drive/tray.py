"""`dfs drive tray`: what the icon and its menu show, and what their entries do.

It reads and writes the same files as the other commands, and syncs nothing itself.
"""

import os
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import suppress
from typing import get_args

import click

from dfs.cli import output
from dfs.cli.drive import choices, folders, history, reports
from dfs.errors import Code, Failure, printable, text_of
from dfs.remote.drive import desktop
from dfs.remote.drive.desktop.icons import Look
from dfs.remote.drive.desktop.views import Entry, View
from dfs.remote.drive.real import process
from dfs.remote.drive.real.settings import Order, Own
from dfs.remote.drive.status import Status

RECENT, PROBLEMS = 8, 3  # entries; the second for each folder
COLUMNS, LINES = 70, 3
QUIT = Entry("Hide this icon", ("quit",))
_SUMMARIES: dict[Look, str] = {
    "attention": "Needs your attention",
    "offline": "The server cannot be reached",
    "syncing": "Syncing",
    "paused": "Paused",
    "synced": "Everything is synced",
}


@click.command()
def tray() -> None:
    """Show an icon with the state and recent activity, on a Linux desktop.

    The panel must support StatusNotifierItem. On GNOME, install the AppIndicator extension.
    """
    desktop.require_linux()
    from dfs.remote.drive.desktop import bus
    from dfs.remote.drive.desktop.tray import Tray

    try:
        connection = bus.connect()
    except OSError as error:
        text = f"the icon needs a desktop session ({error.strerror or error})"
        raise Failure(Code.CONFIG, f"{text}: use `dfs drive status` here") from None
    with connection, suppress(ConnectionError):  # the session has ended
        icon = Tray(connection, describe, perform)
        if not icon.has_panel():
            output.remark("no panel shows tray icons yet; GNOME needs the extension AppIndicator")
        if not icon.claim():
            raise Failure(Code.CONFIG, "the icon is shown already, by another `dfs drive tray`")
        icon.serve()


def describe() -> View:
    try:
        statuses = {own: process.last_status(own) for own in folders.all_folders()}
    except (OSError, Failure) as error:
        return View("attention", _SUMMARIES["attention"], [*_wrapped(_text_of(error)), QUIT])
    looks = [_look(status) for status in statuses.values()]
    entries = [entry for own, status in statuses.items() for entry in _for_folder(own, status)]
    entries.append(Entry())
    for own, (time_ns, event) in history.recent([(own, b"") for own in statuses], RECENT):
        when = output.timestamp(time_ns)[5:16]
        entries.append(_for_file(own, event.to or event.path, f"{event.action}, {when}"))
    entries.append(Entry())
    if any(look != "paused" for look in looks):
        entries.append(Entry("Pause syncing", ("pause",)))
    if "paused" in looks:
        entries.append(Entry("Resume syncing", ("resume",)))
    look = min(looks, key=get_args(Look).index)
    return View(look, _SUMMARIES[look], [*entries, QUIT])


def _look(status: Status) -> Look:
    if status.phase == "stopped" or status.phase == "incomplete":
        return "attention"
    needs_user = status.phase != "paused" and (status.conflicts or status.held_files)
    return "attention" if needs_user else status.phase


def _for_folder(own: Own, status: Status) -> Iterator[Entry]:
    state = "paused" if status.phase == "paused" else reports.summary(status)
    first, *others = _wrapped(f"{os.path.basename(own.folder)}: {state}")
    yield first._replace(command=("open", own.folder))
    yield from others
    if status.held_files:
        files = output.counted(status.held_files, "file")
        yield Entry(f"Copy {files} back", ("undo", own.folder))
        kinds = ("removal", status.held), ("change", status.held_changes)
        what = " or ".join(kind for kind, numbers in kinds if any(numbers))
        shown = map(str, (*status.held, *status.held_changes))
        yield Entry(f"Confirm the {what} of {files}", ("confirm", own.folder, *shown))
        return
    problems = [(path, "conflict copy") for path in status.conflicts]
    problems += [(one.path, one.reason) for one in status.unsynced if one.is_problem]
    yield from (_for_file(own, path, reason) for path, reason in problems[:PROBLEMS])


def _for_file(own: Own, path: bytes, note: str) -> Entry:
    """It opens the file's folder. Opening the file itself might run a colleague's program."""
    above, name = os.path.split(os.path.join(own.folder, text_of(path)))
    label = printable(f"{name}: {note}")
    return Entry(label if len(label) <= COLUMNS else label[: COLUMNS - 1] + "…", ("open", above))


def _wrapped(text: str) -> list[Entry]:
    return [Entry(line) for line in textwrap.wrap(printable(text), COLUMNS, max_lines=LINES)]


def perform(command: tuple[str, ...]) -> None:
    try:
        match command:
            case ("open", folder) if os.path.isdir(folder):
                subprocess.Popen(["xdg-open", folder], start_new_session=True)
            case ("pause" | "resume" as verb,):
                choices.set_paused(None, is_paused=verb == "pause")
            case ("confirm", folder, *numbers):
                shown = [*map(int, numbers)]
                Own(folder).give(Order("confirm", shown[:2], changes=shown[2:]))
            case ("undo", folder):
                Own(folder).give(Order("undo"))
            case ("quit",):
                raise click.exceptions.Exit
    except (OSError, Failure) as error:
        output.complain(_text_of(error))


def _text_of(error: OSError | Failure) -> str:
    return error.message if isinstance(error, Failure) else f"{error.filename}: {error.strerror}"
