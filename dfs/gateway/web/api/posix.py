"""Calls by path that work like system calls, with exact names and times. The library uses them.

Only the principal's own rights count, as for every path: shares are not reached. Of the extended
attributes only those of the namespace `user.` exist here.
"""

import errno
import stat
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from typing import Literal
from urllib.parse import quote

from msgspec import Struct

from dfs.daemon import memory_budget
from dfs.errors import Failure, os_failure
from dfs.files.user_files import CHANGE, is_errno
from dfs.gateway.common.history import right_to_history
from dfs.gateway.common.mirror import version_of
from dfs.gateway.common.rights import Node, check_name
from dfs.gateway.web import earlier_files, folders
from dfs.gateway.web.api.content import Options
from dfs.gateway.web.api.schemas import claimed_for
from dfs.gateway.web.api.trash import Versions
from dfs.gateway.web.call import API, DECODED, Call, Route, bytes_of
from dfs.gateway.web.conditions import UMASKS, Privacy, SaveOptions
from dfs.gateway.web.dav import safe_saves
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.jobs.job_steps import Work
from dfs.gateway.web.saving import Destination
from dfs.layout import XATTR_NAME_MAX_BYTES, XATTR_VALUE_MAX_BYTES
from dfs.messages.operations import Keep, RemoveDirectory, RemoveXattr, SetXattr, Unlink
from dfs.rules.namespace.paths import base_name, parent_of
from dfs.rules.namespace.permissions import READ, WRITE
from dfs.rules.namespace.xattrs import NAMES_MAX_BYTES, USER


class Cluster(Struct):
    """`born_ns` is the time of the root directory's creation, which identifies the cluster."""

    born_ns: int


class Inode(Struct):
    """A file's attributes, with times in nanoseconds. `name` and `target` are percent-encoded.

    `target` is that of a symbolic link, and is left empty in listings.
    """

    name: str
    inode: str
    mode: int
    nlink: int
    uid: int
    gid: int
    size_bytes: int
    allocated_bytes: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    btime_ns: int
    data_version: int
    owner: str
    target: str = ""


class Listing(Struct):
    """A page of a directory. With `has_more`, ask again `after` the last name."""

    entries: list[Inode]
    has_more: bool


class XattrNames(Struct):
    """The names of extended attributes, percent-encoded."""

    names: list[str]


class XattrValue(Struct):
    """The value of an extended attribute."""

    value: bytes


def _path(call: Call, parameter: str = "path") -> bytes:
    if not call.request.query.get(parameter):
        raise invalid(f"The parameter {parameter} is missing.", "Give a path.")
    return bytes_of(call.request.query[parameter])


async def node_at_path(call: Call) -> Node:
    return call.noted(await call.finder.by_path(_path(call)))


async def _place(call: Call, parameter: str = "path") -> tuple[Node, bytes]:
    """Return the folder and the name of a path that need not exist."""
    path = _path(call, parameter)
    folder = folders.must_be_folder(call.noted(await call.finder.by_path(parent_of(path))))
    check_name(base_name(path))
    return folder, base_name(path)


@contextmanager
def _exact_errors() -> Iterator[None]:
    """Give their own codes to errors that other calls do not tell apart, or never have."""
    try:
        yield
    except Failure as failure:
        if is_errno(failure, errno.ENOTEMPTY):
            raise WebError(409, "not_empty", "The folder is not empty.", "Empty it.") from None
        if is_errno(failure, errno.ENODATA):
            text, help = "The file has no such attribute.", "List its attributes."
            raise WebError(404, "no_attribute", text, help) from None
        raise


async def as_inodes(call: Call, nodes: list[Node]) -> list[Inode]:
    uids = dict.fromkeys(node.attributes.uid for node in nodes)
    owners = {uid: await call.parts.accounts.shown(uid) for uid in uids}
    memory_budget.take(sum(claimed_for(node.name) for node in nodes))
    return [
        Inode(
            *(quote(name), str(one.inode), one.mode, one.nlink, one.uid, one.gid),
            *(one.size_bytes, one.allocated_bytes),
            *(one.atime_ns, one.mtime_ns, one.ctime_ns, one.btime_ns),
            *(version_of(one, call.promotions_at(one.inode)), owners[one.uid]),
        )
        for name, one in ((node.name, node.attributes) for node in nodes)
    ]


async def cluster(call: Call) -> Cluster:
    client = call.parts.client
    return Cluster((await client.attributes(client.root_inode)).btime_ns)


async def lstat(call: Call) -> Inode:
    node = await node_at_path(call)
    (found,) = await as_inodes(call, [node])
    if stat.S_ISLNK(found.mode):
        found.target = quote(await call.parts.client.read_link(node.inode))
    return found


async def listing(call: Call) -> Listing:
    after = bytes_of(call.request.query.get("after", ""))
    found, ends = await folders.page(call, await node_at_path(call), after, folders.PAGE)
    return Listing(await as_inodes(call, found), not ends)


async def writable(call: Call) -> None:
    folder, name = await _place(call)
    await Destination.of(call, folder, SaveOptions(name, "replace")).place()


async def mkdir(call: Call) -> None:
    folder, name = await _place(call)
    files = call.files(folder.caller_for(CHANGE))
    if await call.finder.alike(folder.inode, name):
        raise os_failure(errno.EEXIST)
    await call.require_free(folder, name, comes_or_goes=True)
    mode = 0o777 & ~UMASKS[Options.of(call.request.query).private]
    made = await files.make_directory(folder.inode, name, mode)
    await files.commit()
    call.note(str(made.inode), name)


async def rename(call: Call) -> None:
    node, on_conflict = await node_at_path(call), call.request.query.get("on_conflict", "fail")
    files, source = call.files(node.remover()), node.parent
    if on_conflict not in ("fail", "replace"):
        raise invalid("The parameter on_conflict is neither fail nor replace.")
    folder, name = await _place(call, "to")
    if source is None or files.caller not in folder.callers_for(CHANGE):
        raise os_failure(errno.EACCES)
    if call.request.query.get("by") == "copy":  # as a job does, if it cannot be renamed
        with Work(call, "fail" if on_conflict == "fail" or node.is_folder else "replace") as work:
            await work.move(node, folder, name, keeps_permissions=True)
        return
    old = await call.finder.alike(folder.inode, name)
    if old is not None and old.attributes.inode != node.inode:
        name = old.name
    elif old is not None and old.name == name and not node.is_folder:
        raise invalid("These are the same file.", "Choose another name.")
    await call.require_removable(node)
    await call.require_free(folder, name, comes_or_goes=old is None)
    with _exact_errors():
        names = source.inode, node.name, folder.inode, name
        async with AsyncExitStack() as undo:
            if old is not None and on_conflict == "replace":
                await safe_saves.pass_identity(call, node, folder, old, undo)
            await files.give_name(*names, exclusive=on_conflict == "fail")
    call.note(str(node.inode), name)


async def unlink(call: Call) -> None:
    await _remove(call, Unlink)


async def rmdir(call: Call) -> None:
    await _remove(call, RemoveDirectory)


async def _remove(call: Call, kind: type[Unlink | RemoveDirectory]) -> None:
    node = await node_at_path(call)
    files, folder = call.files(node.remover()), node.parent
    assert folder is not None
    await call.require_removable(node)
    with _exact_errors():
        await files.perform(kind(folder.inode, node.name, files.caller, None, int(Keep.ALONE)))
    await files.commit()


async def copy(call: Call) -> None:
    node = await node_at_path(call)
    folder, name = await _place(call, "to")
    old = await call.finder.alike(folder.inode, name)
    if old is not None and node.is_folder:
        raise os_failure(errno.EEXIST)
    if old is not None:
        await Destination.of(call, folder, SaveOptions(name, "replace")).place()
    with Work(call, "fail" if old is None else "replace") as work:
        await work.copy(node, folder, name)


async def versions(call: Call) -> Versions:
    folder, name = await _place(call)
    if right_to_history(folder) is None:
        raise os_failure(errno.EACCES)
    return Versions(await earlier_files.all_described(call, folder, name))


def _xattr_name(call: Call) -> bytes:
    name = bytes_of(call.request.query.get("name", ""))
    if not name or b"\0" in name or len(name) > XATTR_NAME_MAX_BYTES:
        raise invalid("That is no name of an attribute.", "Give one such as user.note.")
    if not name.startswith(USER):
        raise WebError(409, "special", "Only attributes named user.* are offered.", "Use a mount.")
    return name


async def list_xattrs(call: Call) -> XattrNames:
    node = await node_at_path(call)
    memory_budget.take(DECODED * NAMES_MAX_BYTES)
    names = await call.parts.client.list_xattrs(node.inode, node.caller_for(READ))
    return XattrNames([quote(name) for name in names if name.startswith(USER)])


async def get_xattr(call: Call) -> XattrValue:
    node, client = await node_at_path(call), call.parts.client
    memory_budget.take(DECODED * XATTR_VALUE_MAX_BYTES)
    with _exact_errors():
        value = await client.get_xattr(node.inode, _xattr_name(call), node.caller_for(READ))
    return XattrValue(value)


async def change_xattr(call: Call) -> None:
    node = await node_at_path(call)
    files, name = call.files(node.caller_for(WRITE)), _xattr_name(call)
    with _exact_errors():
        if call.request.method == "DELETE":
            await files.perform(RemoveXattr(node.inode, name, files.caller))
        else:
            value = await call.data(XATTR_VALUE_MAX_BYTES)
            await files.perform(SetXattr(node.inode, name, value, 0, files.caller))
    await files.commit()


_AT, _PATH = API + "/posix", {"path": str}
_PAGE, _TO, _NAME = {**_PATH, "after": str}, {**_PATH, "to": str}, {**_PATH, "name": str}
_MKDIR = {**_PATH, "private": Privacy}
_RENAME = {**_TO, "on_conflict": Literal["fail", "replace"], "by": Literal["copy"]}
ROUTES = (
    Route("GET", _AT, cluster, "Which cluster this is", Cluster),
    Route("GET", f"{_AT}/stat", lstat, "The attributes of a path", Inode, query=_PATH),
    Route("GET", f"{_AT}/list", listing, "A page of a directory", Listing, query=_PAGE),
    Route("GET", f"{_AT}/writable", writable, "Whether a PUT may save", query=_PATH, status=204),
    Route("POST", f"{_AT}/mkdir", mkdir, "Make a directory", query=_MKDIR, status=204),
    Route("POST", f"{_AT}/rename", rename, "Rename atomically", query=_RENAME, status=204),
    Route("POST", f"{_AT}/unlink", unlink, "Remove a file", query=_PATH, status=204),
    Route("POST", f"{_AT}/rmdir", rmdir, "Remove an empty directory", query=_PATH, status=204),
    Route("POST", f"{_AT}/copy", copy, "Copy a file or a tree", query=_TO, status=204),
    Route("GET", f"{_AT}/versions", versions, "What a path had before", Versions, query=_PATH),
    Route("GET", f"{_AT}/xattrs", list_xattrs, "The extended attributes", XattrNames, query=_PATH),
    Route("GET", f"{_AT}/xattr", get_xattr, "An extended attribute", XattrValue, query=_NAME),
    Route("PUT", f"{_AT}/xattr", change_xattr, "Set an attribute", None, bytes, _NAME, 204),
    Route("DELETE", f"{_AT}/xattr", change_xattr, "Remove an attribute", query=_NAME, status=204),
)
