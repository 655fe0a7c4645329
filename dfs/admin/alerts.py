"""Puts an alert about a mass change into words, for `dfs status` and the admin pages."""

import shlex
from collections.abc import Callable
from datetime import UTC, datetime

from msgspec.structs import replace

from dfs.admin.formatting import counted
from dfs.client import Client
from dfs.client.alerts import folder_path, folders_of, id_of, open_alerts
from dfs.errors import Failure, printable, quoted
from dfs.messages.alerts import Alert

MARGIN_NS = 60 * 10**9  # the first damaged files may not have been noticed


async def of_all_shards(client: Client, on_failure: Callable[[Failure], None]) -> dict[str, Alert]:
    """Return the open alerts by their ids, with their paths."""
    found = dict[str, Alert]()
    for shard in await client.clients(on_failure):
        for one in await open_alerts(shard):
            paths = tuple([await folder_path(client, folder) for folder in folders_of(one)])
            path = await folder_path(client, one.folder)
            found[id_of(shard.shard, one)] = replace(one, path=path, paths=paths)
    return found


def what_happened(alert: Alert, person: str = "") -> str:
    name = person.removeprefix("user ") or alert.uid
    who = f"user {name} on {alert.client} (session {alert.session:#x})"
    paths = ", ".join(map(quoted, _paths(alert).values()))
    folder = paths or f"the folder with inode {alert.folder}"
    began = datetime.fromtimestamp(alert.began_ns // 10**9, UTC)
    what = f"has overwritten or renamed at least {counted(alert.files, 'file')} in {folder}"
    return printable(f"{who} {what} as ransomware does, from {began:%Y-%m-%d %H:%M} UTC on")


def _paths(alert: Alert) -> dict[int, bytes]:
    """Return the paths that are known, by their folders."""
    pairs = zip(folders_of(alert), alert.paths or (alert.path,), strict=False)
    return {folder: path for folder, path in pairs if path}


def rewind_command(alert: Alert) -> str:
    """Return the narrowest command that undoes it, or "" if there is none."""
    paths, to, limit = _paths(alert), quoted(alert.protected_name), "--by"
    if not alert.is_audited:
        paths = {folder: path for folder, path in paths.items() if folder not in alert.too_new}
        limit = "--remove-only"
    elif not to:
        before = datetime.fromtimestamp((alert.began_ns - MARGIN_NS) // 10**9, UTC)
        to = f"{before:%Y-%m-%dT%H:%M:%SZ}"
    words = "dfs", "rewind", *map(quoted, paths.values()), "--to", to, limit, str(alert.uid)
    return shlex.join(words) if paths and to else ""


def remedy(alert: Alert) -> str:
    command, lacking = rewind_command(alert), bool(alert.too_new) and not alert.is_audited
    if command and lacking:
        return (
            f"`{command}` undoes it where the snapshot has the folder; the trash may have the rest"
        )
    if command:
        return f"`{command}` undoes it"
    if alert.protected_name and not lacking:
        return f"the snapshot {quoted(alert.protected_name)} is from before"
    return "no snapshot has the folder from before, but the trash may have the files"
