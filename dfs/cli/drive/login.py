"""`dfs drive login`: gets a token for this device, or takes one that the user has.

The device makes the secret. The gateway gets only its digest, from a browser in which the user is
logged in. So nothing is stored at the gateway before the user has confirmed it.
"""

from __future__ import annotations

import errno
import hashlib
import os
import sys
import webbrowser
from contextlib import closing
from typing import Any
from urllib.parse import urlencode

import click
import trio

from dfs.cli import output
from dfs.drive.real import settings
from dfs.errors import Code, Failure, ignoring
from dfs.rest import RestClient
from dfs.sync.messages import device_code

PATIENCE_S, POLL_S = 600.0, 1.0


@click.command()
@click.argument("url")
@click.option("--token", help="Use this token, and no browser; - reads it from standard input.")
@click.option("--device", metavar="NAME", help="Its name in conflict copies (the host's).")
def login(url: str, token: str | None, device: str | None) -> None:
    """Log in at a web gateway. It is confirmed in a browser."""
    url = (url if "://" in url else f"https://{url}").rstrip("/").removesuffix("/api/v1")
    device = (device or settings.read_machine().device).strip()
    if not (0 < len(device) <= 100 and device.isprintable()):
        raise click.BadParameter("use 1 to 100 printable characters", param_hint="--device")
    token = (
        (sys.stdin.readline() if token == "-" else token or "").strip()
        if token is not None
        else None
    )
    if token == "":
        raise click.BadParameter("it is empty", param_hint="--token")
    secret = token or "dfs_" + os.urandom(32).hex()
    with closing(RestClient(url, secret, 10.0)) as rest:
        me = trio.run(_me, rest) if token else trio.run(_confirmed, rest, secret, device)
    with settings.changing_machine() as machine:
        was_logged_in = url in machine.tokens and machine.folders
        machine.url, machine.device, machine.tokens[url] = url, device, secret
    output.line(f"logged in at {url} as {me['name']}")
    if was_logged_in:
        output.remark("this replaces your earlier login there, for the synced folders too")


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
