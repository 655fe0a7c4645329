"""`dfs crypt create` and `unlock`, by which a device gets a folder's key, and `passwd`.

They check everything before they change anything. A new passphrase is on the disk before the folder
depends on it.
"""

import errno
import os
import posixpath
from collections.abc import Iterator
from contextlib import closing, contextmanager

import click
import trio
from msgspec.structs import replace

from dfs.cli import output
from dfs.cli.crypt import secret_files
from dfs.cli.crypt.secret_places import check_places, force_option
from dfs.cli.paths import in_cluster
from dfs.cli.target import PATIENCE_S, PlainSession, Target, WebSession, cluster_options
from dfs.errors import Code, Failure, ignoring, printable, quoted
from dfs.library import encrypted_folders, location
from dfs.library.location import Location
from dfs.remote.crypt import keyring, keys
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.crypt.keys import KEY_BYTES, Key
from dfs.remote.crypt.marks import MARK, MARK_VALUE, SCHEME
from dfs.remote.drive.real import encrypted, settings, shares
from dfs.remote.rest import RestClient
from dfs.rules.namespace.paths import join

_passphrase_option = click.option(
    "--passphrase-file", metavar="FILE", help="Its first line; - is standard input."
)


@click.command()
@cluster_options
@click.argument("name")
@click.argument("path")
@click.option("--output", "new_file", metavar="FILE", help="Write a random passphrase to it.")
@_passphrase_option
@force_option
def create(
    target: Target,
    name: str,
    path: str,
    new_file: str | None,
    passphrase_file: str | None,
    force: bool,
) -> None:
    """Make PATH an encrypted folder, and unlock it as crypt://NAME.

    PATH must be new or empty. Without an option the passphrase is asked for. Nobody can read the
    files once the passphrase and the unlocked devices are lost.
    """
    if known := keyring.find(name):
        raise _taken(known)
    where, key = _chosen(target), Key(os.urandom(KEY_BYTES))
    check_places(new_file, stores_key=True, force=force)
    passphrase = _new_passphrase(new_file, passphrase_file)
    config = keys.wrap(key, passphrase, os.urandom)

    async def work(session: PlainSession) -> Unlocked:
        top = await _path(session, path)
        await encrypted_folders.require_usable(session.fs, top)
        with _saved_first(passphrase, new_file):
            await encrypted_folders.create(session.fs, top, config)
        return _unlocked(name, where, top, (await session.fs.stat(top)).inode, config, key)

    _keep(target.run_at(where, work))
    output.remark("keep the passphrase safe: nobody can recover the files without it")


@click.command()
@click.argument("name")
@click.option("--output", "new_file", metavar="FILE", help="Write a random passphrase to it.")
@_passphrase_option
@force_option
def passwd(name: str, new_file: str | None, passphrase_file: str | None, force: bool) -> None:
    """Give an unlocked folder a new passphrase.

    The key stays the same, so unlocked devices keep working, and nobody is locked out.

    If the folder has no files yet, other devices have to unlock it again. Prefer this command to
    `gocryptfs -passwd`, which makes gocryptfs.conf unreadable for colleagues.
    """
    folder = keyring.get(name.removeprefix(SCHEME))
    check_places(new_file, force=force)
    where, passphrase = location.locate(folder.label), _new_passphrase(new_file, passphrase_file)
    config = keys.wrap(folder.key(), passphrase, os.urandom)

    async def work(session: PlainSession) -> None:
        await encrypted_folders.require_same(session.fs, folder)
        with _saved_first(passphrase, new_file):
            await encrypted_folders.write_config(session.fs, folder.path, config)

    Target(None, PATIENCE_S).run_at(where, work)
    keyring.store(replace(folder, digest=keys.digest_of(config)))
    output.line(f"{folder.label} has a new passphrase")
    output.remark("the old one still opens the gocryptfs.conf in the trash, snapshots and backups")


def _new_passphrase(new_file: str | None, passphrase_file: str | None) -> bytes:
    if new_file is None:
        return secret_files.passphrase(passphrase_file, is_new=True)
    if passphrase_file is not None:
        raise click.UsageError("Give --output or --passphrase-file, not both.")
    return secret_files.random_passphrase().encode()


@contextmanager
def _saved_first(passphrase: bytes, new_file: str | None) -> Iterator[None]:
    """A context in which a folder gets the passphrase."""
    if new_file is not None:
        secret_files.write(new_file, passphrase.decode())
    try:
        yield
    except Failure as failure:
        if new_file is not None and failure.code is Code.ERRNO and failure.errno != errno.EIO:
            os.unlink(new_file)  # it was refused, so no folder has this passphrase
        raise


@click.command()
@cluster_options
@click.argument("name")
@click.argument("path", required=False)
@click.option("--share", metavar="SHARE", help="Instead of PATH: a folder shared with you.")
@_passphrase_option
@click.option("--key-file", metavar="FILE", help="Instead of a passphrase: that of export-key.")
@force_option
def unlock(
    target: Target,
    name: str,
    path: str | None,
    share: str | None,
    passphrase_file: str | None,
    key_file: str | None,
    force: bool,
) -> None:
    """Store the key of the encrypted folder at PATH on this device, as crypt://NAME.

    It stays until `dfs crypt lock`. Without an option the passphrase is asked for.

    crypt://NAME keeps using the cluster or gateway of this command, whatever is configured later.
    The token is DFS_WEB_TOKEN if DFS_WEB_URL names that gateway, or else that of `dfs drive login`.

    gocryptfs takes a byte order mark or CRLF in a passphrase file for a part of the passphrase. dfs
    unlocks with either form.
    """
    if (path is None) == (share is None):
        raise click.UsageError("Give a PATH or --share.")
    if key_file is not None and (passphrase_file is not None or share is not None):
        raise click.UsageError("--key-file works neither with --passphrase-file nor with --share.")
    known = keyring.find(name)
    check_places(stores_key=True, force=force)
    secret: Key | bytes
    if key_file is None:
        secret = secret_files.passphrase(passphrase_file, is_new=False)
    else:
        secret = Key.parse(secret_files.read_key(key_file))
    if share is not None:
        assert isinstance(secret, bytes)
        _keep(trio.run(_unlock_share, name, share, secret, known))
        return
    where = _chosen(target)

    async def work(session: PlainSession) -> Unlocked:
        top = await _path(session, path or "")
        inode = (await session.fs.stat(top + b"/")).inode
        config = await encrypted_folders.read_config(session.fs, top, is_needed=key_file is None)
        key = await _key_of(session, top, config, secret)
        _require_free(known, key)
        if not await encrypted_folders.is_marked(session.fs, top):  # gocryptfs has made it
            with ignoring(Code.ERRNO):
                await session.fs.set_xattr(top, MARK, MARK_VALUE)
        return _unlocked(name, where, top, inode, config, key)

    _keep(target.run_at(where, work))


async def _key_of(session: PlainSession, top: bytes, config: bytes, secret: Key | bytes) -> Key:
    if isinstance(secret, bytes):
        return _unwrapped(config, secret, quoted(top))
    if not await encrypted_folders.opens_a_file(session.fs, top, secret):
        text = f"that key decrypts no file in {quoted(top)}; nothing was changed"
        raise Failure(Code.ERRNO, text, errno=errno.EACCES)
    return secret


def _unwrapped(config: bytes, passphrase: bytes, about: str) -> Key:
    if not config:
        text = f"{about} has no gocryptfs.conf: name the top of an encrypted folder"
        raise Failure(Code.ERRNO, f"{text}, or restore that file", errno=errno.ENOENT)
    return keys.unwrap(config, passphrase, about)


async def _unlock_share(
    name: str, share: str, passphrase: bytes, known: Unlocked | None
) -> Unlocked:
    url = settings.read_machine().url
    with closing(RestClient(url, settings.read_machine().token_for(url))) as rest:
        offer = shares.called(share, await shares.offers(rest))
        config = await encrypted.config_of(rest, offer.top)
    key = _unwrapped(config, passphrase, printable(offer.title))
    _require_free(known, key)
    return _unlocked(name, Location(url=url), offer.path.encode(), offer.top, config, key)


def _chosen(target: Target) -> Location:
    """Choose as the file commands do. If they find nothing, take the sync client's login."""
    if not (target.config_path or location.gateway_url()):
        with ignoring(Code.CONFIG):
            return location.locate(None)
        if url := settings.read_machine().url:
            return Location(url=url, token=location.token_for(url))
    return location.locate(target.config_path)


async def _path(session: PlainSession, text: str) -> bytes:
    """Through a gateway, a relative path is below the user's home, as for `dfs drive add`."""
    path = await in_cluster(session, text, "target")
    if not path.startswith(b"/") and isinstance(session, WebSession):
        rest = session.fs.rest
        if (home := (await rest.call("GET", "/me"))["home_folder_id"]) is not None:
            path = join((await rest.call("GET", f"/files/{int(home)}"))["path"].encode(), path)
    return posixpath.normpath(b"/" + path.lstrip(b"/"))


def _unlocked(
    name: str, where: Location, path: bytes, top: int, config: bytes, key: Key
) -> Unlocked:
    return Unlocked(
        name=name,
        config=where.config,
        url=where.url.rstrip("/"),
        path=path,
        top=top,
        digest=keys.digest_of(config),
        master=key.master,
    )


def _require_free(known: Unlocked | None, key: Key) -> None:
    """The device may have the last copy of the other key."""
    if known is not None and known.master != key.master:
        raise _taken(known)


def _taken(known: Unlocked) -> Failure:
    text = f"{known.label} is {quoted(known.path)} already"
    return Failure(Code.CONFIG, f"{text}: choose another name, or `dfs crypt lock` that")


def _keep(folder: Unlocked) -> None:
    keyring.store(folder)
    output.line(f"{quoted(folder.path)} is unlocked as {SCHEME}{folder.name}")


COMMANDS = create, unlock, passwd
