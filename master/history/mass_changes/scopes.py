"""Says which folders an alert covers, and how a rewind can reach them. It only reads rows.

Not every damaged file is noticed, so damage in two folders counts for the folder above both. That
ends at a folder which only root can change, such as `/home`: a rewind of it would undo the work of
people who have nothing to do with the damage.
"""

import stat
from collections.abc import Iterable

from msgspec.structs import replace

from dfs.messages.alerts import Alert
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.tables import Readable, Tables
from master.history.places import ancestry, path_of
from master.state import snapshots
from master.state.activity import alerts, audit
from master.state.volumes import shards

FOLDERS_MAX = 16

Path = tuple[int, ...]  # directories, from the root down


def covering(tables: Readable, directories: Iterable[int]) -> tuple[int, ...]:
    """Return at most `FOLDERS_MAX` folders that have all of these. Removed ones do not count."""
    paths = sorted(
        filter(None, (tuple(ancestry(tables, one)[::-1]) for one in dict.fromkeys(directories)))
    )
    found = list[Path]()
    for path in paths:
        while found and (
            (both := _common(found[-1], path)) == found[-1] or _is_peoples(tables, both[-1])
        ):
            found.pop()
            path = both
        found.append(path)
    while len(found) > FOLDERS_MAX:
        deepest = max(map(_common, found, found[1:]), key=len)
        found = sorted((deepest, *(one for one in found if one[: len(deepest)] != deepest)))
    return tuple(path[-1] for path in found)


def _common(first: Path, second: Path) -> Path:
    differing = (
        at for at, pair in enumerate(zip(first, second, strict=False)) if pair[0] != pair[1]
    )
    return first[: next(differing, min(len(first), len(second)))]


def _is_peoples(tables: Readable, directory: int) -> bool:
    """Whether others than root work in it. Nobody owns all of a sticky one, such as `/tmp`."""
    inode = find_inode(tables, directory)
    if inode is None or inode.mode & stat.S_ISVTX or inode.parent in (0, directory):
        return False
    return bool(inode.uid or inode.mode & (stat.S_IWGRP | stat.S_IWOTH))


def open_alerts(tables: Tables, *, with_paths: bool = False) -> tuple[Alert, ...]:
    """Return the alerts as clients get them. Only shard 0 knows whole paths."""
    with_paths = with_paths and not shards.own(tables)
    return tuple(_completed(tables, one, with_paths=with_paths) for one in alerts.listed(tables))


def _completed(tables: Tables, alert: Alert, *, with_paths: bool) -> Alert:
    record = snapshots.by_number(tables, alert.protected)
    folders = alert.folders or (alert.folder,)
    since_ns = record.taken_ns if record else alert.began_ns
    return replace(
        alert,
        protected_name=record.name if record else b"",
        path=path_of(tables, alert.folder) if with_paths else b"",
        folders=folders,
        paths=tuple(path_of(tables, one) for one in folders) if with_paths else (),
        too_new=tuple(one for one in folders if _born_ns(tables, one) > since_ns),
        is_audited=_is_audited(tables, folders, alert.began_ns),
    )


def _born_ns(tables: Readable, directory: int) -> int:
    inode = find_inode(tables, directory)
    return 0 if inode is None else inode.btime_ns


def _is_audited(tables: Tables, folders: tuple[int, ...], since_ns: int) -> bool:
    status = audit.stored(tables)
    audited = status.settings.folders
    are_covered = (any(one in audited for one in ancestry(tables, folder)) for folder in folders)
    return status.settings.is_on and status.trail <= since_ns and (not audited or all(are_covered))
