"""`dfs drive link`: the address of a local file in the browser. It grants nobody anything."""

import os
import platform
import subprocess
import webbrowser
from contextlib import suppress

import click
import trio

from dfs.cli import output
from dfs.cli.drive import counterparts, folders
from dfs.errors import Code, Failure, printable, quoted
from dfs.remote.drive.real.machine import logged_in

COPY_S = 10.0


@click.command()
@click.argument("path")
@click.option("--copy", is_flag=True, help="Put it on the clipboard, too.")
@click.option("--open", "opens", is_flag=True, help="Open it, to comment or to share it.")
def link(path: str, copy: bool, opens: bool) -> None:
    """Print a link to PATH, for people who may read it."""
    own, inner = folders.containing(path)
    if inner and own.read().encrypted:
        text = f"{path} is encrypted, and no browser can open it"
        remedy = f"tell the folder's members its path, {quoted(inner)}"
        raise Failure(Code.ERRNO, printable(f"{text}: {remedy}"))
    with logged_in(own.read().url) as rest:
        id, kind = trio.run(counterparts.find, rest, own, inner)
        if kind == "file":
            trio.run(counterparts.pin, rest, own, inner, id)
    url = f"{rest.url}/#/{'folder' if kind == 'folder' else 'file'}/{id}"
    output.line(url)
    if copy:
        _copy(url)
    if opens and not webbrowser.open(url):
        raise Failure(Code.ERRNO, "no browser was found: open the link yourself")


def _copy(text: str) -> None:
    for command in _copiers():
        with suppress(OSError, subprocess.SubprocessError):
            # Some stay in the background, and would keep the caller's pipes open.
            subprocess.run(
                command,
                input=text.encode(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=COPY_S,
                check=True,
            )
            return
    raise Failure(Code.ERRNO, "there is no clipboard: it needs a desktop with wl-copy or xclip")


def _copiers() -> list[list[str]]:
    if own := {"Darwin": "pbcopy", "Windows": "clip"}.get(platform.system()):
        return [[own]]
    found = [["wl-copy"]] if os.environ.get("WAYLAND_DISPLAY") else []
    return [*found, ["xclip", "-selection", "clipboard"], ["xsel", "--clipboard", "--input"]]
