"""Lists and dismisses the alerts about mass changes. Each function needs the cluster key.

`shard` is the client of one shard, from `Client.client_of` or `Client.clients`.
"""

import errno

from dfs.client import Client
from dfs.client.snapshot_names import name_of
from dfs.client.tree import Tree
from dfs.errors import Code, Failure, ignoring
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.alerts import Alert, Alerts, DismissAlert, ListAlerts
from dfs.messages.common import ROOT


async def open_alerts(shard: Client) -> tuple[Alert, ...]:
    """Return the open alerts of a shard, the oldest first."""
    return (await shard.cluster_call(ListAlerts(), Alerts)).alerts


def folders_of(alert: Alert) -> tuple[int, ...]:
    """An alert that was stored without `folders` names only the folder above all files."""
    return alert.folders or (alert.folder,)


async def alerts_about(shard: Client, folder: int) -> list[Alert]:
    """Return the alerts that cover a folder, or something in it."""
    tree, found = Tree(shard, ROOT), list[Alert]()
    for alert in await open_alerts(shard):
        for hit in folders_of(alert):
            with ignoring(errno.ENOENT):
                if await tree.is_within(hit, folder) or await tree.is_within(folder, hit):
                    found.append(alert)
                    break
    return found


def id_of(shard: int, alert: Alert) -> str:
    """Return what people call an alert. It is unique among all shards."""
    return f"{shard}.{alert.number}" if shard else str(alert.number)


async def dismiss(client: Client, id: str) -> None:
    """End the alert with that id, in whichever shard it is. Raises ENOENT."""
    silent = list[Failure]()
    for shard in await client.clients(silent.append):
        for alert in await open_alerts(shard):
            if id_of(shard.shard, alert) == id:
                await shard.cluster_call(DismissAlert(alert.number))
                return
    text = f"there is no alert {id!r}; `dfs snapshot alerts` shows all"
    raise silent[0] if silent else Failure(Code.ERRNO, text, errno=errno.ENOENT)


async def folder_path(client: Client, folder: int) -> bytes:
    """Return the present path of a folder, or b"" if it is removed."""
    at, path = folder, b""
    with ignoring(errno.ENOENT):
        while at != client.root_inode:
            parent = (await client.lookup(at, b"..")).inode
            name = await name_of(client, parent, at)
            if name is None or len(path) > PATH_MAX_BYTES:
                return b""
            at, path = parent, b"/" + name + path
        return path or b"/"
    return b""
