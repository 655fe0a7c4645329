"""`dfs drive activity`, `versions`, `trash` and `restore`: the past of local paths.

What is restored at the cluster arrives by syncing, so it cannot overwrite an unsynced edit.
"""

import errno
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click
import trio

from dfs.cli import output
from dfs.cli.drive import counterparts, folders, reports
from dfs.cli.files.version_tables import show
from dfs.cli.numbers import END, Count
from dfs.cli.outcome import Outcome
from dfs.errors import Code, Failure, ignoring, printable, quoted, text_of
from dfs.library.records import Version
from dfs.library.web import TRASH_MAX, version_of
from dfs.remote.crypt.contents import plain_size
from dfs.remote.drive.names import SHARED
from dfs.remote.drive.real import encrypted, local_trash
from dfs.remote.drive.real.journal import EVENTS_MAX, Entry, Journal
from dfs.remote.drive.real.local_trash import TrashedFile
from dfs.remote.drive.real.machine import logged_in
from dfs.remote.drive.real.settings import Own
from dfs.remote.rest import RestClient

NO_VERSIONS = "no earlier contents of this file are kept"
NO_VERSIONS_IN_SHARE = (
    "you see no earlier contents: a share shows them only if it allows editing, and since it began"
)

_json_option = click.option("--json", "as_json", is_flag=True, help="For programs.")
_local_option = click.option(
    "--local", is_flag=True, help="This device's trash: what syncing has removed or replaced here."
)


def recent(places: Sequence[tuple[Own, bytes]], most: int) -> list[tuple[Own, Entry]]:
    """Return the last events below these paths, the newest first."""
    found = [
        (own, entry)
        for own, inner in places
        for entry in Journal(own).recent(EVENTS_MAX if inner else most)
        if reports.is_below(entry.event.path, inner) or reports.is_below(entry.event.to, inner)
    ]
    return sorted(found, key=lambda one: -one[1].time_ns)[:most]


@click.command()
@click.argument("path", required=False)
@click.option("-n", "--limit", type=Count(1, END - 1), default=20, help="How many (20).")
@_json_option
def activity(path: str | None, limit: int, as_json: bool) -> None:
    """List what was synced last, the newest first."""
    found, rows = [], []
    for own, (time_ns, event) in recent(folders.below(path), limit):
        old, new = _local(own, event.path), _local(own, event.to) if event.to else None
        found.append({"time_ns": time_ns, "action": event.action, "path": old, "to": new})
        shown = printable(old) + (f" -> {quoted(event.to)}" if new else "")
        rows.append([output.timestamp(time_ns), event.action, shown])
    output.result(found, output.table([["time", "what", "path"], *rows]), as_json)


@click.command()
@click.argument("path", metavar="FILE")
@click.option("--restore", "id", metavar="ID", help="Bring this one back.")
@_json_option
def versions(path: str, id: str | None, as_json: bool) -> None:
    """List the cluster's earlier versions of a local file, or bring one back."""
    own, inner = folders.containing(path)
    with logged_in(own.read().url) as rest:
        found = trio.run(_versions, rest, own, inner)
        if id is None:
            shown = [version_of(one)._replace(path=_local(own, inner)) for one in found]
            nothing = NO_VERSIONS_IN_SHARE if own.outer() else NO_VERSIONS
            show(shown, as_json=as_json, nothing=nothing)
        else:
            _restore(rest, _chosen(found, id, path), path, on_conflict="replace")


async def _versions(rest: RestClient, own: Own, inner: bytes) -> list[Any]:
    id, kind = await counterparts.find(rest, own, inner)
    if kind == "folder":
        raise Failure(Code.CONFIG, "only files have versions; `dfs drive trash` is for folders")
    found = (await rest.call("GET", f"/files/{id}/versions"))["versions"]
    return list(map(_with_plain_size, found) if own.read().encrypted else found)


def _with_plain_size(kept: Any) -> Any:
    return kept | {"size": plain_size(kept["size"])}


@click.command()
@click.argument("path", required=False)
@_local_option
@_json_option
def trash(path: str | None, local: bool, as_json: bool) -> None:
    """List what was removed below PATH, or in all synced folders."""
    if local:
        _show_local_trash(path, as_json=as_json)
    else:
        show(removed_below(path), as_json=as_json, nothing="nothing is in the cluster's trash")


def removed_below(path: str | None) -> list[Version]:
    """Return the cluster's trash with local paths, the newest first."""
    found, places = list[Version](), folders.below(path)
    for own, inner in places:
        if inner == SHARED and len(places) > 1:
            continue  # only this device has that folder, for the shares that follow
        passed = (errno.EACCES, errno.ENOENT) if own.outer() and len(places) > 1 else ()
        with logged_in(own.read().url) as rest, ignoring(*passed):  # view-only and ended shares
            found += map(version_of, trio.run(_removed, rest, own, inner))
    return sorted(found, key=lambda one: -one.lost_ns)


async def _removed(rest: RestClient, own: Own, inner: bytes) -> list[Any]:
    id, _ = await counterparts.find(rest, own, inner)
    here = _local(own, inner)
    answer = await rest.call("GET", "/trash", {"under": id, "limit": TRASH_MAX}, about=here)
    if not answer["complete"]:
        output.fall_short(f"{here} has lost more than a gateway lists: name a folder below it")
    prefix = (await rest.call("GET", f"/files/{id}"))["path"].rstrip("/") + "/"
    found = [one | {"path": one["path"].removeprefix(prefix)} for one in answer["kept"]]
    if key := encrypted.key_of(own.read()):
        decrypted = key.names.decrypt_within
        found = [_with_plain_size(one) | {"path": decrypted(one["path"], text_of)} for one in found]
    return [one | {"path": str(Path(here, one["path"]))} for one in found]


@click.command()
@click.argument("path")
@click.option("--id", help="Not the newest, but this one of `dfs drive trash`.")
@_local_option
@click.option("--to", metavar="NEW_PATH", help="With --local: not to the old path.")
def restore(path: str, id: str | None, local: bool, to: str | None) -> int:
    """Bring a removed file or folder back. Nothing is replaced.

    --local works offline, and creates missing folders as private. If no cluster or gateway is
    configured, `dfs trash` and `dfs versions` take local paths too.
    """
    if to is not None and not local:
        raise click.UsageError("--to needs --local.")
    own, inner = folders.containing(path)
    if local:
        return _restore_locally(own, inner, id, to)
    with logged_in(own.read().url) as rest:
        above, _, name = inner.rpartition(b"/")
        spelled = text_of(name) if own.read().encrypted else name.decode(errors="replace")
        wanted = os.path.join(_local(own, above), spelled)
        found = [one for one in trio.run(_removed, rest, own, above) if one["path"] == wanted]
        _restore(rest, _chosen(found, id, path), path, on_conflict="fail")
    return 0


def _chosen(found: list[Any], id: str | None, path: str) -> Any:
    for one in found:
        if id in (None, str(version_of(one).id)):
            return one
    raise _not_kept(path, id, "`dfs drive trash` and `dfs drive versions` list what is")


def _restore(rest: RestClient, kept: Any, path: str, *, on_conflict: str) -> None:
    route, body = f"/kept/{quote(kept['kept_id'])}/restore", {"on_conflict": on_conflict}
    trio.run(lambda: rest.call("POST", route, body=body, about=printable(path)))
    output.remark(f"{path} is restored at the cluster, and arrives with the next sync")


# -- the local trash


def _trashed_below(own: Own, inner: bytes) -> list[TrashedFile]:
    return [one for one in local_trash.listed(own) if reports.is_below(one.path, inner)]


def _show_local_trash(path: str | None, *, as_json: bool) -> None:
    found, rows = [], []
    for own, inner in folders.below(path):
        for one in _trashed_below(own, inner):
            place = _local(own, one.path)
            found.append(
                {"id": one.id, "lost_ns": one.lost_ns, "size_bytes": one.size_bytes, "path": place}
            )
            size = output.human_bytes(one.size_bytes)
            rows.append([one.id, output.timestamp(one.lost_ns), size, printable(place)])
    table = output.table([["id", "lost", "size", "path"], *rows], right=frozenset({2}))
    output.result(found, table, as_json)


def _restore_locally(own: Own, inner: bytes, id: str | None, to: str | None) -> int:
    """A folder gets the last version of each file that it lacks."""
    oldest_first = reversed(_trashed_below(own, inner))
    files = {one.path: one for one in oldest_first if id in (None, one.id)}
    if not files:
        raise _not_kept(_local(own, inner), id, "`dfs drive trash --local` lists what is")
    outcome, top = Outcome(), Path(to or _local(own, inner)).absolute()
    for path, file in sorted(files.items()):
        target = top / text_of(path.removeprefix(inner).lstrip(b"/"))
        if path == inner or id is not None or not os.path.lexists(target):
            with outcome.attempt():
                _copy_out(file, target, is_chosen=to is not None)
    return outcome.exit_code()


def _copy_out(file: TrashedFile, target: Path, *, is_chosen: bool) -> None:
    shown, remedy = printable(str(target)), "name a new path with --to"
    if not (file.has_place or is_chosen):  # its folder may have been more private than the top
        raise Failure(Code.ERRNO, f"the folder of {quoted(file.path)} is not known: {remedy}")
    try:
        local_trash.copy_out(file, target)
    except OSError as error:
        text = f"{shown}: {error.strerror}; {remedy}"
        raise Failure(Code.ERRNO, text, errno=error.errno or errno.EIO) from None
    output.line(f"{shown} is restored")


def _not_kept(path: str, id: str | None, remedy: str) -> Failure:
    what = path if id is None else f"version {id} of {path}"
    return Failure(Code.ERRNO, printable(f"{what} is not kept: {remedy}"), errno=errno.ENOENT)


def _local(own: Own, inner: bytes) -> str:
    return str(Path(own.folder, text_of(inner)))


COMMANDS = activity, versions, trash, restore
