"""Puts an alert about a mass change into words, for `dfs status` and the admin pages."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from datetime import UTC, datetime

from msgspec.structs import replace

from dfs.admin.formatting import counted
from dfs.client import Client
from dfs.client._alerts import folder_path, id_of, open_alerts
from dfs.errors import Failure, printable, quoted
from dfs.messages._alerts import Alert


async def of_all_shards(client: Client, on_failure: Callable[[Failure], None]) -> dict[str, Alert]:
    """Return the open alerts by their ids, with their paths."""
    return {
        id_of(shard.shard, one): replace(one, path=await folder_path(client, one))
        for shard in await client.clients(on_failure)
        for one in await open_alerts(shard)
    }


def what_happened(alert: Alert, person: str = "") -> str:
    who = f"user {person or alert.uid} on {alert.client} (session {alert.session:#x})"
    folder = quoted(alert.path) or f"the folder with inode {alert.folder}"
    began = datetime.fromtimestamp(alert.began_ns // 10**9, UTC)
    what = f"has overwritten or renamed at least {counted(alert.files, 'file')} in {folder}"
    return printable(f"{who} {what} as ransomware does, from {began:%Y-%m-%d %H:%M} UTC on")


def rewind_command(alert: Alert) -> str:
    """Return the command that undoes it, or "" without a path or a snapshot."""
    words = "dfs", "rewind", quoted(alert.path), "--to", quoted(alert.protected_name)
    return shlex.join(words) if all(words) else ""


def remedy(alert: Alert) -> str:
    if command := rewind_command(alert):
        return f"`{command}` undoes it"
    if alert.protected_name:
        return f"the snapshot {quoted(alert.protected_name)} is from before"
    return "there is no snapshot from before, but the trash may have the files"
