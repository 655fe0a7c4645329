"""The JSON of files and errors, which all calls share. Other schemas are with their calls.

Ids are strings. Times are RFC 3339 in UTC. A name that is not UTF-8 is shown with U+FFFD; its file
is reached by id, or by a percent-encoded path.
"""

import stat
from datetime import UTC, datetime, timedelta
from typing import Literal

from msgspec import Struct

from dfs.daemon import memory_budget
from dfs.files.user_files import CHANGE
from dfs.gateway.common.media_types import Kind, kind_of, type_of
from dfs.gateway.common.mirror import version_of
from dfs.gateway.common.rights import Node
from dfs.messages.common import Attributes
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE

May = Literal["read", "write", "remove", "share"]

_EPOCH = datetime.fromtimestamp(0, UTC)


class Error(Struct, omit_defaults=True):
    """Why a request was refused. `code` is for programs. `file_id` comes with `replaced`."""

    code: str
    message: str
    help: str
    file_id: str | None = None


class File(Struct):
    """A file or a folder. `path` begins with a slash, unless only a share reaches the file.

    A folder's `etag` also says when it was seen, so it differs in each answer.
    `may`: read it; write to it, or into the folder; rename or remove it; share it.
    `is_encrypted`: it is an end-to-end encrypted folder, or lies in one.
    `is_unavailable`: its servers do not answer just now, so only its id and name are sure.
    """

    file_id: str
    parent_folder_id: str | None
    file_name: str
    path: str
    kind: Kind
    size: int
    created_at: datetime
    modified_at: datetime
    owner: str
    may: list[May]
    etag: str
    type: str
    owner_full_name: str = ""
    is_encrypted: bool = False
    is_unavailable: bool = False


def text_of(name: bytes) -> str:
    """Return a name or a path as JSON can have it."""
    return name.decode(errors="replace")


def time_of(time_ns: int) -> datetime:
    """Return a time as JSON has it."""
    return _EPOCH + timedelta(microseconds=time_ns // 1000)


def etag_of(attributes: Attributes, now_ns: int = 0, *, promotions: int = 0) -> str:
    """Return what changes with a file's bytes, with the quotes of the header ETag.

    No attribute of a folder reflects changes deep inside it. So its tag has the time at which it
    was seen, `now_ns`, and its own ctime (`dfs.gateway.web.conditions`).
    """
    if stat.S_ISDIR(attributes.mode):
        return f'"{attributes.inode:x}-{max(0, attributes.ctime_ns):x}-{now_ns:x}"'
    return f'"{attributes.inode:x}-{version_of(attributes, promotions):x}"'


def claimed_for(path: bytes) -> int:
    """Return the memory for describing a file: as text of up to four bytes a letter, and JSON."""
    return 2 * memory_budget.ENTRY_BYTES + 10 * len(path)


def shown(
    node: Node, owner: str, now_ns: int = 0, promotions: int = 0, owner_full_name: str = ""
) -> File:
    """Return a file as JSON has it. `owner` is the name of its uid (`Accounts.shown`)."""
    path = node.path
    memory_budget.take(claimed_for(path))
    found, parent, kind = node.attributes, node.parent, kind_of(node.attributes.mode)
    return File(
        str(found.inode),
        None if parent is None else str(parent.inode),
        text_of(node.name),
        text_of(path),
        kind,
        0 if node.is_folder else found.size_bytes,
        time_of(found.btime_ns),
        time_of(found.mtime_ns),
        owner,
        _may(node, parent),
        etag_of(found, now_ns, promotions=promotions),
        type_of(node.name) if kind == "file" else "",
        owner_full_name,
        is_unavailable=node.is_away,
    )


def _may(node: Node, parent: Node | None) -> list[May]:
    reads = node.right_to(READ | EXECUTE if node.is_folder else READ)
    allowed: dict[May, object] = {
        "read": reads,
        "write": node.right_to(CHANGE if node.is_folder else WRITE),
        "remove": parent and parent.right_to(CHANGE),
        "share": reads and not reads.share_id and reads.may_change,
    }
    return [what for what, is_allowed in allowed.items() if is_allowed]
