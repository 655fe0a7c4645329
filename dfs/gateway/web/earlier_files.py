"""The ids and the JSON of earlier files.

An id is `FOLDER-NUMBER-NAME`. FOLDER is the id of the folder that had the file. NUMBER is the
trash's id, or `s` and a snapshot's number. NAME is in base64 for URLs. An id is no right: the
folder is looked for like any other file.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from datetime import datetime
from typing import Literal

from msgspec import Struct

from dfs.daemon import memory_budget
from dfs.gateway.accounts.accounts import Names
from dfs.gateway.common.history import History, InSnapshot, Version, right_to_history
from dfs.gateway.common.media_types import Kind, kind_of
from dfs.gateway.common.rights import Node, check_name
from dfs.gateway.web.api.schemas import claimed_for, text_of, time_of
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import not_found
from dfs.messages.common import Attributes
from dfs.messages.trash import How, ListLost, LostNames

Lost = Literal["removed", "replaced", "emptied", "snapshot"]

_ID = re.compile(r"([0-9]{1,19})-(s?)([0-9]{1,19})-([A-Za-z0-9_-]{2,340})")
_HOW: dict[How, Lost] = {How.REMOVED: "removed", How.REPLACED: "replaced", How.EMPTIED: "emptied"}


class Kept(Struct):
    """An earlier file or folder. `when` and `by` describe its removal; "" for a snapshot.

    `modified_at` is when it was last written.
    """

    kept_id: str
    file_name: str
    path: str
    kind: Kind
    size: int
    when: datetime
    by: str
    how: Lost
    kept_until: datetime | None
    modified_at: datetime | None = None


def history_of(call: Call, folder: Node) -> History:
    """Return the earlier files of a folder."""
    return History(call.parts.env, call.parts.client, folder)


async def find(call: Call, id: str) -> tuple[History, Version]:
    """Return the earlier file with that id. Raises 404 unless the principal may see it."""
    parsed = _ID.fullmatch(id)
    if parsed is None or len(parsed[4]) % 4 == 1:
        raise not_found()
    folder, name = await call.node(parsed[1]), urlsafe_b64decode(parsed[4] + "==")
    if not folder.is_folder or right_to_history(folder) is None:
        raise not_found()
    check_name(name)
    history = history_of(call, folder)
    return history, await history.find(name, int(parsed[3]), in_snapshot=bool(parsed[2]))


async def id_of_lost(call: Call, node: Node) -> str | None:
    """Return the id of a file that has just lost its name; None if the principal cannot get it."""
    folder = node.parent
    right = None if folder is None else right_to_history(folder)
    if folder is None or right is None:
        return None
    asked = ListLost(folder.inode, right.caller, node.name)
    page = await call.parts.client.cluster_call(asked, LostNames)
    ids = [lost.id for lost in page.lost if lost.inode == node.inode]
    return _id(folder, str(max(ids)), node.name) if ids else None


async def described(call: Call, folder: Node, version: Version) -> Kept:
    """Return an earlier file as JSON has it."""
    name = version.name
    place = text_of(name), text_of(folder.path.rstrip(b"/") + b"/" + name)
    if isinstance(version, InSnapshot):
        id, size = _id(folder, f"s{version.snapshot.number}", name), version.attributes.size_bytes
        when, modified = time_of(version.snapshot.taken_ns), time_of(version.attributes.mtime_ns)
        return Kept(id, *place, "file", size, when, "", "snapshot", None, modified)
    lost, kind = version.lost, kind_of(version.lost.mode)
    id, size = _id(folder, str(lost.id), name), 0 if kind == "folder" else lost.size_bytes
    when, until, modified = map(time_of, (lost.lost_ns, lost.ends_ns, lost.mtime_ns))
    by = await Names(call.parts.accounts).of(lost.uid, lost.lost_ns)
    return Kept(id, *place, kind, size, when, by, _HOW[lost.how], until, modified)


async def all_described(
    call: Call, folder: Node, name: bytes, file: Attributes | None = None
) -> list[Kept]:
    """Return all earlier files of a name, or only the versions of `file`; the newest first."""
    history = history_of(call, folder)
    if file is not None:
        found = await history.of_file(name, file)
    else:
        found = [*await history.in_trash(name), *await history.in_snapshots(name)]
    memory_budget.take(claimed_for(folder.path + b"/" + name) * len(found))
    shown = [await described(call, folder, one) for one in found]
    return sorted(shown, key=lambda one: one.when, reverse=True)


def _id(folder: Node, number: str, name: bytes) -> str:
    return f"{folder.inode}-{number}-{urlsafe_b64encode(name).decode().rstrip('=')}"
