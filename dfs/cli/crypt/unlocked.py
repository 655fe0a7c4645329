"""`dfs crypt list`, `lock` and `export-key`: the keys on this device. They need no server."""

import click

from dfs.cli import output
from dfs.cli.crypt import mounting, secret_files
from dfs.cli.crypt.secret_places import check_places, force_option
from dfs.errors import printable, text_of
from dfs.remote.crypt import keyring
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.crypt.marks import SCHEME
from dfs.remote.drive.real import settings


def _synced_in(folder: Unlocked) -> list[str]:
    known = ((own, own.read_if_possible()) for own in settings.synced_folders())
    return [own.folder for own, one in known if one and one.encrypted == folder.name]


@click.command("list")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def list_unlocked(as_json: bool) -> None:
    """List the encrypted folders that are unlocked on this device."""
    found, rows = [], []
    for one in keyring.all_unlocked():
        synced, mounted = _synced_in(one), mounting.mountpoints(one)
        found.append(
            {
                "name": one.name,
                "path": text_of(one.path),
                "is_share": one.is_share,
                "url": one.url or None,
                "config": one.config or None,
                "fingerprint": one.key().fingerprint,
                "synced_in": synced,
                "mounted_at": mounted,
            }
        )
        row = one.name, text_of(one.path), one.url or one.config, ", ".join(synced + mounted) or "-"
        rows.append(list(map(printable, row)))
    if not found and not as_json:
        output.remark("no encrypted folder is unlocked on this device")
        return
    output.result(found, output.table([["name", "path", "through", "used in"], *rows]), as_json)


@click.command()
@click.argument("name")
def lock(name: str) -> None:
    """Remove a folder's key from this device, and unmount it.

    Syncing stops. Files that are on this device stay there, unencrypted.
    """
    folder = keyring.find(name.removeprefix(SCHEME))
    if folder is None:
        output.remark(f"no folder is unlocked as {name}; `dfs crypt list` has those that are")
        return
    mounting.unmount_all(folder)
    keyring.forget(folder.name)
    output.line(f"{folder.label} is locked")
    for place in _synced_in(folder):
        output.remark(f"{place} is no longer synced, but its files stay readable there")


@click.command("export-key")
@click.argument("name")
@click.option("--output", "path", metavar="FILE", help="A new file that only you may read.")
@force_option
def export_key(name: str, path: str | None, force: bool) -> None:
    """Print a folder's master key, which opens it without the passphrase.

    `dfs crypt unlock --key-file` and `gocryptfs -masterkey` take it. It can never be revoked.
    """
    text = keyring.get(name.removeprefix(SCHEME)).key().as_text()
    if path is None:
        output.line(text)
    else:
        check_places(path, force=force)
        secret_files.write(path, text)


COMMANDS = list_unlocked, lock, export_key
