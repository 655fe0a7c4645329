"""`dfs drive login`: gets a token for this device, or takes one that the user has.

The device makes the secret. The gateway gets only its digest, from a browser in which the user is
logged in. So nothing is stored at the gateway before the user has confirmed it.
"""

import errno
import hashlib
import os
import ssl
import sys
import webbrowser
from contextlib import closing
from typing import Any
from urllib.parse import urlencode

import click
import trio
from msgspec.structs import replace

from dfs.cli import output
from dfs.cli.drive import folders
from dfs.config import text_file
from dfs.errors import Code, Failure, ignoring
from dfs.net.http import authorities
from dfs.remote.crypt import keyring
from dfs.remote.drive.real import settings
from dfs.remote.drive.real.settings import Own
from dfs.remote.rest import RestClient
from dfs.remote.sync_protocol.messages import device_code

PATIENCE_S, POLL_S = 600.0, 1.0


@click.command()
@click.argument("url")
@click.option("--token", help="Use this token, and no browser; - reads it from standard input.")
@click.option("--device", metavar="NAME", help="Its name in conflict copies (the host's).")
@click.option("--ca", metavar="FILE", help="Store a private authority (that of SSL_CERT_FILE).")
@click.option("--instead-of", metavar="URL", help="The old address, whose folders now use URL.")
def login(
    url: str,
    token: str | None,
    device: str | None,
    ca: str | None = None,
    instead_of: str | None = None,
) -> None:
    """Log in at a web gateway. It is confirmed in a browser."""
    url = _address(url)
    moving = [] if instead_of is None else _folders_at(_address(instead_of))
    device = (device or settings.read_machine().device).strip()
    if not (0 < len(device) <= 100 and device.isprintable()):
        raise click.BadParameter("use 1 to 100 printable characters", param_hint="--device")
    token = (
        (text_file.read_secret(sys.stdin.buffer) if token == "-" else token or "").strip()
        if token is not None
        else None
    )
    if token == "":
        raise click.BadParameter("it is empty", param_hint="--token")
    secret = token or "dfs_" + os.urandom(32).hex()
    with closing(RestClient(url, secret, 10.0, ca_file=ca or "")) as rest:
        me = trio.run(_me, rest) if token else trio.run(_confirmed, rest, secret, device)
        trio.run(_require_same_folders, rest, moving)
    authority = _authority(ca) if rest.connector.has_tls else b""
    with settings.changing_machine() as machine:
        if authority:
            rest.connector.stored_authority.parent.mkdir(0o700, exist_ok=True)
            rest.connector.stored_authority.write_bytes(authority)
        was_logged_in = url in machine.tokens and machine.folders
        machine.url, machine.device, machine.tokens[url] = url, device, secret
    output.line(f"logged in at {url} as {me['name']}")
    if was_logged_in:
        output.remark("this replaces your earlier login there, for the synced folders too")
    for own in moving:
        own.write(replace(own.read(), url=url))
        output.line(f"{own.folder} now uses {url}")
    for unlocked in keyring.all_unlocked() if instead_of else ():
        if unlocked.url == _address(instead_of or ""):
            keyring.store(replace(unlocked, url=url))
    for own in settings.synced_folders() if moving else ():
        if own.read_if_possible() is None:
            output.fall_short(f"{own.folder} cannot be read: repeat this command when it is back")


def _address(text: str) -> str:
    return (text if "://" in text else f"https://{text}").rstrip("/").removesuffix("/api/v1")


def _folders_at(url: str) -> list[Own]:
    urls = {own: known.url for own in folders.all_folders() if (known := own.read_if_possible())}
    if url not in urls.values():
        used = ", ".join(dict.fromkeys(urls.values())) or "none"
        raise Failure(Code.CONFIG, f"no folder is synced with {url}; the addresses are: {used}")
    return [own for own, its_url in urls.items() if its_url == url]


async def _require_same_folders(rest: RestClient, moving: list[Own]) -> None:
    """This catches a wrong address early. The stamps keep another cluster from deleting (D7)."""
    for known in (own.read() for own in moving):
        with ignoring(errno.ENOENT):
            found = await rest.call("GET", f"/files/{known.top}")
            if found["path"] == known.path.decode(errors="replace"):
                return
    if moving:
        text = f"{rest.url} has none of the synced folders for you, so nothing is changed"
        raise Failure(Code.CONFIG, f"{text}: for another cluster, `remove` and `add` them")


def _authority(ca: str | None) -> bytes:
    """Return the file to store; nothing if the variable's is unusable, and so was not needed."""
    path = ca or os.environ.get(authorities.VARIABLE, "").strip()
    with ignoring(Code.CONFIG):
        authorities.load(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), path, "")
        return text_file.read(path)
    return b""


async def _me(rest: RestClient) -> Any:
    with ignoring(errno.ENOENT):
        return await rest.call("GET", "/me")
    raise Failure(Code.CONFIG, f"{rest.url} is a page: give the gateway's address without it")


async def _confirmed(rest: RestClient, secret: str, device: str) -> Any:
    with ignoring(Code.UNAUTHENTICATED):  # any other error means that it is no gateway
        await _me(rest)
    digest = hashlib.sha256(secret.encode()).hexdigest()
    page = f"{rest.url}/account/devices/new?{urlencode({'digest': digest, 'name': device})}"
    output.remark(f"Open this page, and confirm that it shows the code {device_code(digest)}:")
    output.remark(f"  {page}")
    if sys.stderr.isatty() and (
        sys.platform != "linux" or {"DISPLAY", "WAYLAND_DISPLAY"} & {*os.environ}
    ):
        webbrowser.open(page)
    with trio.move_on_after(PATIENCE_S):
        while True:
            await trio.sleep(POLL_S)
            with ignoring(Code.UNAUTHENTICATED):
                return await rest.call("GET", "/me")
    raise Failure(Code.TIMEOUT, "the login was not confirmed within ten minutes: try again")
