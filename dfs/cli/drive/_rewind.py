"""`dfs drive rewind`: rewinds the cluster's side of a synced folder. Syncing does the rest."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import click
import trio

from dfs.cli import output
from dfs.cli._rewinding import AtGateway, Options, converse, with_options
from dfs.cli.drive import counterparts, folders
from dfs.drive.nodes import REMOTE
from dfs.drive.real import encrypted
from dfs.drive.real.machine import logged_in
from dfs.errors import Failure, text_of
from dfs.rest import RestClient


@click.command()
@click.argument("path")
@with_options
def rewind(path: str, **given: Any) -> int:
    """Put a folder back as it was, in the cluster and so on all devices.

    A time reaches the newest snapshot before it. The command shows that moment and what will
    change, and asks. A rewind can be rewound. Changes that this device still holds back have not
    reached the cluster: `dfs drive undo` is for those.
    """
    options = Options(**given)
    own, inner = folders.containing(path)
    if (report := own.last_report()) and any(report.status.held_changes[REMOTE:]):
        output.remark("this device holds changes that the cluster lacks: see `dfs drive undo`")
    key = encrypted.key_of(own.read())
    decrypt: Callable[[str], str] = str
    if key is not None:
        decrypt = partial(key.names.decrypt_within, shown=text_of)

    async def work(rest: RestClient) -> int:
        id, _ = await counterparts.find(rest, own, inner)
        again = ["dfs", "drive", "rewind", path]
        try:
            return await converse(AtGateway(rest, id, options), options, again, decrypt)
        except Failure as failure:
            raise Failure(failure.code, decrypt(failure.message), errno=failure.errno) from None

    with logged_in(own.read().url) as rest:
        return trio.run(work, rest)
