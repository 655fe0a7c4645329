"""`dfs crypt mount`: runs gocryptfs on the folder's ciphertext in a dfs mount.

gocryptfs gets the key and all options from here, so it never reads `gocryptfs.conf`. Whoever can
edit that could turn off the encryption of names (E2).
"""

import errno
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import click

from dfs.cli import output
from dfs.cli.paths import KIND, in_cluster
from dfs.cli.target import PATIENCE_S, PlainSession, Target
from dfs.daemon.mountinfo import Mounted, mount_table
from dfs.errors import Code, Failure, ignoring, printable, quoted
from dfs.library import encrypted_folders, location
from dfs.remote.crypt import keyring
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.crypt.marks import SCHEME

OPTIONS = ("-masterkey=stdin", "-deterministic-names", "-longnames=false", "-sharedstorage")


@click.command()
@click.argument("name")
@click.argument("mountpoint")
@click.option("--over", metavar="DIR", help="The dfs mount to use, if there are several.")
@click.option("--read-only", is_flag=True, help="Allow no changes.")
def mount(name: str, mountpoint: str, over: str | None, read_only: bool) -> None:
    """Show an unlocked folder at MOUNTPOINT, decrypted. It needs a dfs mount and gocryptfs.

    `dfs crypt lock` or `fusermount3 -u MOUNTPOINT` ends that.
    """
    folder, program = keyring.get(name.removeprefix(SCHEME)), shutil.which("gocryptfs")
    if sys.platform != "linux" or program is None:
        text = "mounting needs Linux with gocryptfs 2.2 or newer: install it, or use `dfs drive`"
        raise Failure(Code.CONFIG, text)
    where = location.locate(folder.label)
    stored = Target(None, PATIENCE_S).run_at(where, lambda one: _on_mount(one, folder, over))
    mountpoint = os.path.abspath(mountpoint)
    os.makedirs(mountpoint, 0o700, exist_ok=True)
    options = [*OPTIONS, "-quiet", f"-fsname={_source(folder)}", *["-ro"] * read_only]
    _run([program, *options, stored, mountpoint], f"{folder.key().as_text()}\n")
    output.line(printable(f"{folder.label} is mounted at {mountpoint}"))


async def _on_mount(session: PlainSession, folder: Unlocked, over: str | None) -> str:
    """Return the local path of the folder's ciphertext."""
    await encrypted_folders.require_same(session.fs, folder)
    for stored in _places(folder, (await session.fs.stat(folder.path)).inode, over):
        with ignoring(Code.CONFIG):  # a mount of another cluster
            await in_cluster(session, stored)
            return stored
    which = "no dfs mount shows" if over is None else f"{over} is no dfs mount that shows"
    text = printable(f"{which} {quoted(folder.path)}: `dfs mount` its cluster first")
    raise Failure(Code.CONFIG, text, errno=errno.ENOENT)


def _places(folder: Unlocked, inode: int, over: str | None) -> Iterator[str]:
    for one in _mounts(KIND):
        below = os.path.relpath(os.fsdecode(folder.path), one.root)
        place = os.path.normpath(os.path.join(one.mountpoint, below))
        is_meant = over is None or os.path.realpath(over) == one.mountpoint
        if is_meant and os.path.isdir(place) and os.stat(place).st_ino == inode:
            yield place


def _mounts(kind: str) -> list[Mounted]:
    return [one for one in mount_table() if one.kind == kind] if sys.platform == "linux" else []


def _source(folder: Unlocked) -> str:
    """Return its name in the mount table. Another keyring may use its label for another folder."""
    keyring_id = hashlib.sha256(os.fsencode(keyring.directory().resolve())).hexdigest()[:8]
    return f"{folder.label}@{keyring_id}"


def mountpoints(folder: Unlocked) -> list[str]:
    """Return where this user has mounted a folder."""
    found = (one for one in _mounts("fuse.gocryptfs") if one.source == _source(folder))
    return [one.mountpoint for one in found if f"user_id={os.getuid()}" in one.options]


def unmount_all(folder: Unlocked) -> None:
    """Raises Failure if one is in use."""
    for mountpoint in mountpoints(folder):
        _run([shutil.which("fusermount3") or "fusermount", "-u", mountpoint], "")


def _run(command: list[str], secret: str) -> None:
    with tempfile.TemporaryFile() as printed:  # a daemon might keep a pipe open
        done = subprocess.run(
            command, input=secret.encode(), stdout=printed, stderr=printed, check=False
        )
        printed.seek(0)
        lines = printed.read().decode(errors="replace").strip().splitlines()
    if done.returncode:
        why = lines[-1] if lines else f"exit code {done.returncode}"
        raise Failure(Code.ERRNO, printable(f"{os.path.basename(command[0])} has failed: {why}"))
