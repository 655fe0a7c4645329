"""Finds what a local path is at the cluster. It descends by ids, since shares have no paths."""

import errno
import os

import msgspec

from dfs.errors import Code, Failure, printable
from dfs.remote.drive.api import nonsense
from dfs.remote.drive.real import encrypted
from dfs.remote.drive.real.machine import Limit
from dfs.remote.drive.real.settings import Own
from dfs.remote.rest import RestClient
from dfs.remote.sync_protocol import messages

REMEDY = "`dfs drive status` says what is not synced, and `dfs drive trash` what was removed"


async def find(rest: RestClient, own: Own, inner: bytes) -> tuple[int, str]:
    """Return the id and the kind of a path from the folder's top. Raises Failure."""
    top, key = own.read().top, encrypted.key_of(own.read())
    id, kind = top, "folder"
    names = inner.split(b"/") if inner else []
    for depth, name in enumerate(names, 1):
        node = await _child(rest, top, id, key.names.encrypt(name) if key else name)
        if node is None:
            path = os.path.join(own.folder, *map(os.fsdecode, names[:depth]))
            text = f"{printable(path)} is not in the cluster; {REMEDY}"
            raise Failure(Code.ERRNO, text, errno=errno.ENOENT)
        id, kind = node.id, node.kind
    return id, kind


async def pin(rest: RestClient, own: Own, inner: bytes, id: int) -> None:
    """Give a file an identity, by which its id still leads to it after saves and renames."""
    above, _, name = inner.rpartition(b"/")
    folder, _ = await find(rest, own, above)
    asked = messages.Pin(own.read().top, [messages.File(folder, name, (id, 0))])
    await rest.send("POST", "/sync/pin", msgspec.msgpack.encode(asked), Limit(), Limit())


async def _child(rest: RestClient, top: int, folder: int, name: bytes) -> messages.Node | None:
    after = name[:-1]
    while after < name:
        body = msgspec.msgpack.encode(messages.List(top, [(folder, after)]))
        answer = await rest.send("POST", "/sync/list", body, Limit(), Limit())
        try:
            (page,) = msgspec.msgpack.decode(answer, type=tuple[messages.Listing])
        except msgspec.DecodeError as error:
            raise nonsense(error) from None
        nodes = dict(page.entries)
        if name in nodes or not (page.has_more and nodes):
            return nodes.get(name)
        after = max(nodes)
    return None
