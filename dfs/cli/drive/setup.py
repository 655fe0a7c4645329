"""`dfs drive add`, `remove`, `limit` and `autostart`: what this machine syncs, and how."""

import os
import re
import shutil
import sys
from contextlib import closing, suppress
from unicodedata import normalize

import click
import trio
from filelock import Timeout
from msgspec.structs import replace

from dfs.cli import output, sizes
from dfs.cli.drive import folders
from dfs.daemon.mountinfo import mount_table
from dfs.errors import Code, Failure, quoted
from dfs.remote.crypt import keyring, marks
from dfs.remote.drive import desktop
from dfs.remote.drive.real import autostart as starting
from dfs.remote.drive.real import encrypted, settings
from dfs.remote.drive.real.machine import Connection, Limit
from dfs.remote.drive.real.settings import FolderSettings, Machine, Own

RATE_MIN = 8 << 10  # below it a gateway takes the connection for dead


@click.command()
@click.argument("folder")
@click.argument("path", required=False)
@click.option("--share", metavar="NAME", help="A folder that was shared with you, or MAKER/NAME.")
@click.option("--exclude", metavar="PATH", multiple=True, help="Leave out this path below it.")
@click.option("--create", is_flag=True, help="Make PATH at the cluster if it is missing.")
def add(
    folder: str, path: str | None, share: str | None, exclude: tuple[str, ...], create: bool = False
) -> None:
    """Sync FOLDER with the cluster's PATH, by default your home.

    Both may have files already: equal ones are joined, and nothing is deleted. A PATH without a
    leading slash is below your home. `crypt://NAME` is an encrypted folder that is unlocked.
    """
    if path is not None and share is not None:
        raise click.UsageError("Give a PATH or --share, not both")
    machine, own = settings.read_machine(), Own(os.path.realpath(folders.spelled(folder)))
    if not machine.url:
        raise Failure(Code.CONFIG, "you are not logged in: `dfs drive login URL`")
    _check_place(own.folder)
    connection = Connection(machine.url, machine.tokens[machine.url], Limit(), Limit())
    with closing(connection.rest):
        wanted = trio.run(_wanted, connection, path, share, create)
    wanted.excluded = excluded = [path_below(own.folder, one) for one in exclude]
    with settings.changing_machine() as machine:
        if _is_new(own, machine, wanted):
            os.makedirs(own.folder, exist_ok=True)
            own.path.mkdir(0o700, exist_ok=True)
            _forget(own)
            if any(own.shares_path.glob(f"*/.dfs/{own.mark_path.name}")):
                if wanted.encrypted:
                    raise Failure(Code.CONFIG, f"{own.folder} holds shares: choose another folder")
                wanted.format = settings.WITH_SHARES
            own.write(wanted)
        own.mark_path.unlink(missing_ok=True)  # it may have been an accepted share
        known, here = own.read(), os.fsencode(own.folder)
        if known.added_at in machine.folders and not Own(known.added_at).settings_path.exists():
            machine.folders.remove(known.added_at)  # it was moved
        known.excluded, known.added_at = list(dict.fromkeys((*known.excluded, *excluded))), here
        own.write(known)
        machine.folders = list(dict.fromkeys((*machine.folders, here)))
    output.line(f"{own.folder} is synced with {wanted.source} while `dfs drive run` runs")


def _check_place(folder: str) -> None:
    if os.path.exists(folder) and not os.path.isdir(folder):
        raise Failure(Code.CONFIG, f"{folder} is a file: only folders are synced")
    mounts = mount_table() if sys.platform == "linux" else []
    above = [one for one in mounts if folders.is_within(folder, one.mountpoint)]
    if above and above[-1].kind == "fuse.dfs":  # it might copy itself into itself without end
        raise Failure(Code.CONFIG, f"{folder} is on a dfs mount: choose a folder on a local disk")


def path_below(folder: str, path: str) -> bytes:
    """Return a path from the folder's top. It may have been given with the folder's own."""
    real = os.path.realpath(folders.spelled(path))
    is_from_top = os.path.lexists(os.path.join(folder, path)) and not os.path.isabs(path)
    if folders.is_within(real, folder) and real != folder and not is_from_top:
        path = os.path.relpath(real, folder)
    inner = os.path.normpath(path).replace(os.sep, "/").strip("/")
    if inner.partition("/")[0] in ("", ".", ".."):
        raise Failure(Code.CONFIG, f"--exclude {path}: name a path below {folder}")
    return os.fsencode(inner)


async def _wanted(
    connection: Connection, path: str | None, share: str | None, create: bool
) -> FolderSettings:
    rest = connection.rest
    if path is not None and marks.is_meant(path):
        name = path.removeprefix(marks.SCHEME).rstrip("/")
        if "/" in name or ":" in name:
            text = f"an encrypted folder is synced whole, as {marks.SCHEME}NAME"
            raise Failure(Code.CONFIG, f"{text}; --exclude leaves parts out")
        unlocked = keyring.get(name)
        wanted = FolderSettings(rest.url, *await encrypted.top_of(rest, unlocked))
        wanted.encrypt_with(unlocked)
        return wanted
    wanted = FolderSettings(rest.url, *await _source(connection, path, share, create))
    if await encrypted.unlocked_as(rest, wanted.top) or await encrypted.is_marked(rest, wanted.top):
        text = f"{wanted.source} is encrypted: `dfs crypt unlock` it, and add it as"
        raise Failure(Code.CONFIG, f"{text} {marks.SCHEME}NAME")
    return wanted


async def _source(
    connection: Connection, path: str | None, share: str | None, create: bool
) -> tuple[int, bytes]:
    rest = connection.rest
    if share is not None:
        found = await connection.shared_folders(share)
        if len(found) != 1:
            shares = (await rest.call("GET", "/shares"))["received"]
            named = (s for s in shares if s["file"]["kind"] == "folder")
            names = [f"{s['maker']}/{s['file']['file_name']} ({s['share_id']})" for s in named]
            which = "several shared folders are" if found else "no shared folder is"
            text = f"{which} called {share}; you have {', '.join(names) or 'none'}"
            raise Failure(Code.CONFIG, text)
        return next((id, name.encode()) for id, name in found.items())
    if not (path or "").startswith("/"):
        home = (await rest.call("GET", "/me"))["home_folder_id"]
        if home is None:
            raise Failure(Code.CONFIG, "you have no home folder: name a PATH from /, or a --share")
        above = (await rest.call("GET", f"/files/{int(home)}"))["path"]
        if not path:
            return int(home), above.encode()
        path = f"{above.rstrip('/')}/{path}"
    assert path is not None
    wanted = os.fsencode(path)
    for form in dict.fromkeys((path, normalize("NFC", path), normalize("NFD", path))):
        if top := await connection.find(os.fsencode(form)):
            return top[0], os.fsencode(form)
    if create:
        await rest.call("POST", "/posix/mkdir", {"path": wanted.rstrip(b"/")}, about=quoted(wanted))
    if not (top := await connection.find(wanted)):
        text = f"the cluster has no folder {path} for you: name another, or make it with --create"
        raise Failure(Code.CONFIG, text)
    return top[0], wanted


def _is_new(own: Own, machine: Machine, wanted: FolderSettings) -> bool:
    """False if the folder has been synced with the same one. Raises Failure if it cannot be."""
    for other in (other for other in map(os.fsdecode, machine.folders) if other != own.folder):
        if folders.is_within(own.folder, other) or folders.is_within(other, own.folder):
            raise Failure(Code.CONFIG, f"{other} is synced already, and folders cannot be nested")
    if folders.is_within(os.path.realpath(settings.machine_path()), own.folder):
        text = f"{own.folder} contains {settings.machine_path()}, with your token"
        raise Failure(Code.CONFIG, f"{text}: choose a folder further down")
    if own.folder == os.path.realpath(keyring.directory()):
        raise Failure(Code.CONFIG, f"{own.folder} has the keys of encrypted folders")
    if own.encrypted_path.exists() and not wanted.encrypted:
        text = f"{own.folder} has the files of an encrypted folder: name that as {marks.SCHEME}NAME"
        raise Failure(Code.CONFIG, f"{text}, or remove its .dfs to upload them unencrypted")
    if not own.settings_path.exists():
        return True
    known = own.read()
    if (known.url, known.top, known.encrypted) == (wanted.url, wanted.top, wanted.encrypted):
        return False
    text = f"{own.folder} is synced with {known.source} at {known.url}"
    raise Failure(Code.CONFIG, f"{text}: `dfs drive remove` it first")


def _forget(own: Own) -> None:
    """Remove all that says what was synced. The trash stays."""
    for path in own.path.iterdir():
        if path.name.startswith(("state.db", "status.json", "settings.json")):
            path.unlink()
    shutil.rmtree(own.path / "staging", ignore_errors=True)
    if (followed := own.followed()).exclusions:  # what is ignored stays so
        own.keep_followed(replace(followed, exclusions=[]))


@click.command()
@click.argument("folder")
def remove(folder: str) -> None:
    """Stop syncing FOLDER, or an accepted share. Its files stay, here and at the cluster."""
    own = Own(os.path.realpath(folders.spelled(folder)))
    if not own.settings_path.exists():
        (own,) = folders.meant(folder)
    shares, was_share = own.shares(), own.outer() is not None
    with settings.changing_machine() as machine:
        machine.folders = [one for one in machine.folders if one != os.fsencode(own.folder)]
    own.mark_path.unlink(missing_ok=True)
    try:
        for one in (*shares, own):
            with suppress(FileNotFoundError), one.locked(30.0):
                _forget(one)
    except Timeout:
        raise Failure(Code.ERRNO, f"{own.folder} is still being synced: try again") from None
    output.line(
        f"{own.folder} is no longer synced; its .dfs has only the trash, and may be removed"
    )
    if was_share:
        output.remark("move what you want to keep, such as unsynced work, to your own files")


def _rate(_: click.Context, __: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    text = re.sub(r"^(\d+),(\d\d?)(?!\d)", r"\1.\2", text.strip())  # a decimal comma
    rate = 0 if text.lower() in ("none", "off") else sizes.size(text.removesuffix("/s"))
    if 0 < rate < RATE_MIN:
        raise click.BadParameter("use at least 8K, with a unit, or 0 for no limit.")
    return rate


@click.command()
@click.option("--up", metavar="SIZE", callback=_rate, help="Bytes a second; 0 for no limit.")
@click.option("--down", metavar="SIZE", callback=_rate, help="Bytes a second; 0 for no limit.")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def limit(up: int | None, down: int | None, as_json: bool) -> None:
    """Limit the speed of all folders together, or show the limits."""
    with settings.changing_machine() as machine:
        machine.up = machine.up if up is None else up
        machine.down = machine.down if down is None else down
    rates = {"up": machine.up, "down": machine.down}
    texts = [
        f"{way}: {f'{output.human_bytes(n)}/s' if n else 'no limit'}" for way, n in rates.items()
    ]
    output.result(rates, texts, as_json)


@click.command()
@click.option("--off", is_flag=True, help="Stop it, and do not start it any more.")
@click.option("--tray", is_flag=True, help="From the next login on, show the tray icon too.")
def autostart(off: bool, tray: bool = False) -> None:
    """Start `dfs drive run` now, and whenever you log in."""
    entry, icon = starting.entry(), starting.tray_entry()
    if tray and not off:
        desktop.require_linux()
        icon.path.parent.mkdir(parents=True, exist_ok=True)
        icon.path.write_bytes(icon.data)
    if off:
        icon.path.unlink(missing_ok=True)
        starting.run(entry.stop)
        entry.path.unlink(missing_ok=True)
        output.line("dfs drive no longer starts by itself")
        return
    entry.path.parent.mkdir(parents=True, exist_ok=True)
    entry.path.touch(0o600)
    entry.path.chmod(0o600)  # it may have a proxy's password
    entry.path.write_bytes(entry.data)
    if problem := starting.run(entry.start):
        raise Failure(Code.ERRNO, f"{entry.path} is written, but could not be started: {problem}")
    output.line(f"dfs drive starts when you log in ({entry.path})")


COMMANDS = add, remove, limit, autostart
