"""The calls that describe, list, create, rename and move files and folders."""

import errno
from collections.abc import Sequence
from datetime import datetime
from urllib.parse import quote

from msgspec import UNSET, Struct, UnsetType

from dfs.errors import os_failure
from dfs.files.user_files import CHANGE
from dfs.gateway.common.ancestors import Step
from dfs.gateway.common.encrypted_folders import EncryptedFolders
from dfs.gateway.common.history import right_to_history
from dfs.gateway.common.rights import Node, check_name
from dfs.gateway.web import folders
from dfs.gateway.web.api.schemas import File, shown, time_of
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.saving import nanoseconds
from dfs.gateway.web.sharing import team_moves
from dfs.messages.common import Credentials
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.permissions import may, owns

LIMIT, LIMIT_MAX = 1000, 5000
FILE = API + "/files/{file_id}"


class Ancestors(Struct):
    """The folders above a file, from the highest one that the principal reaches."""

    folders: list[File]


class Children(Struct):
    """A page of a folder. `next` is the next page's `after`, percent-encoded; null at the end.

    `mass_change_at` is when one began in this folder, while its alert is open.
    """

    files: list[File]
    next: str | None
    mass_change_at: datetime | UnsetType = UNSET


class NewFolder(Struct, forbid_unknown_fields=True):
    """A folder to be made."""

    file_name: str


class FileChange(Struct, forbid_unknown_fields=True):
    """What is to be different. The rest stays."""

    file_name: str | None = None
    parent_folder_id: str | None = None
    modified_at: datetime | None = None


async def described(call: Call, node: Node) -> File:
    """Return a file as JSON has it."""
    accounts, uid = call.parts.accounts, node.attributes.uid
    full_name, promotions = await accounts.full_names.of(uid), call.promotions_at(node.inode)
    file = shown(node, await accounts.shown(uid), call.began_ns, promotions, full_name)
    file.is_encrypted = await EncryptedFolders(call.parts.client).cover(node)
    return file


async def all_described(call: Call, nodes: Sequence[Node]) -> list[File]:
    """Return files as JSON has them."""
    uids = dict.fromkeys(node.attributes.uid for node in nodes)
    owners = {uid: await call.parts.accounts.shown(uid) for uid in uids}
    full_names = {uid: await call.parts.accounts.full_names.of(uid) for uid in uids}
    files = []
    for node in nodes:
        uid, promotions = node.attributes.uid, call.promotions_at(node.inode)
        files.append(shown(node, owners[uid], call.began_ns, promotions, full_names[uid]))
    encrypted = EncryptedFolders(call.parts.client)
    for node, file in zip(nodes, files, strict=True):
        file.is_encrypted = await encrypted.cover(node)
    return files


async def by_id(call: Call) -> File:
    return await described(call, await call.node())


async def by_path(call: Call) -> File:
    path = bytes_of(call.request.query.get("path", "/"))
    return await described(call, await call.finder.by_path(path))


async def ancestors(call: Call) -> Ancestors:
    found = [await call.node()]
    while (parent := found[-1].parent) is not None:
        found.append(parent)
    return Ancestors(await all_described(call, found[:0:-1]))


async def children(call: Call) -> Children:
    folder, after = await call.node(), bytes_of(call.request.query.get("after", ""))
    limit = max(1, call.number("limit", LIMIT, LIMIT_MAX))
    found, ends = await folders.page(call, folder, after, limit)
    for node in found:
        call.parts.ancestries.remember(node.inode, folder.inode, node.name)
    following = None if ends else quote(found[-1].name, safe="")
    began_ns = call.parts.alerts.began_ns([step.attributes.inode for step in folder.ancestry])
    began = time_of(began_ns) if began_ns and right_to_history(folder) else UNSET
    return Children(await all_described(call, found), following, began)


async def make_folder(call: Call) -> File:
    folder = folders.must_be_folder(await call.node())
    files, name = call.files(folder.caller_for(CHANGE)), (await call.json(NewFolder)).file_name
    check_name(bytes_of(name))
    if await call.finder.alike(folder.inode, bytes_of(name)):
        raise os_failure(errno.EEXIST)
    await call.require_free(folder, bytes_of(name), comes_or_goes=True)
    made = await files.make_directory(folder.inode, bytes_of(name))
    await files.commit()
    call.note(str(made.inode), bytes_of(name))
    call.parts.ancestries.remember(made.inode, folder.inode, bytes_of(name))
    return await described(
        call, Node((*folder.ancestry, Step(bytes_of(name), made)), folder.rights)
    )


async def change(call: Call) -> File:
    wanted, node = await call.json(FileChange), await call.node()
    call.conditions_at(node.inode).check(node.attributes)
    time_ns = nanoseconds(wanted.modified_at)
    owner = None if time_ns is None else _owner(node)
    if wanted.file_name is not None or wanted.parent_folder_id is not None:
        named = await folders.by_meant_name(call, node, call.request.query.get("folder"))
        await _move(call, named, wanted)
    if owner is not None:
        await call.files(owner).change(SetAttributes(node.inode, owner, mtime_ns=time_ns))
    return await by_id(call)


def _owner(node: Node) -> Credentials:
    """Only a file's owner sets its times."""
    for right in node.rights:
        if right.may_change and owns(node.attributes, right.caller):
            return right.caller
    raise os_failure(errno.EACCES)


async def _move(call: Call, node: Node, wanted: FileChange) -> None:
    node.remover()
    source, to = node.parent, wanted.parent_folder_id
    assert source is not None
    target = source if to is None else folders.must_be_folder(await call.node(to))
    name = node.name if wanted.file_name is None else bytes_of(wanted.file_name)
    check_name(name)
    if (target.inode, name) != (source.inode, node.name):
        files = call.files(mover(source, target))
        alike = await call.finder.alike(target.inode, name)
        if alike and (target.inode, alike.name) != (source.inode, node.name):
            raise os_failure(errno.EEXIST)
        await call.require_removable(node)
        await call.require_free(target, name, comes_or_goes=True)
        await files.give_name(source.inode, node.name, target.inode, name, exclusive=True)
        await team_moves.adopt(call, source, target, name)
        call.note(str(node.inode), name)
        call.parts.ancestries.remember(node.inode, target.inode, name)


def mover(source: Node, target: Node) -> Credentials:
    """Return one user on whose behalf the principal may change both folders."""
    target.caller_for(CHANGE)
    for caller in _changers(source):
        if caller in _changers(target):
            return caller
    text = "You use these folders with the rights of different people."
    raise WebError(409, "other_share", text, "Use a job.")


def _changers(folder: Node) -> list[Credentials]:
    callers = (right.caller for right in folder.rights if right.may_change)
    return [caller for caller in callers if may(folder.attributes, caller, CHANGE)]


IN = {"folder": str}  # selects one name of a file with hard links
_PAGE = {"after": str, "limit": int}
ROUTES = (
    Route("GET", f"{API}/files", by_path, "The file at a path", File, query={"path": str}),
    Route("GET", FILE, by_id, "The file with an id", File),
    Route("PATCH", FILE, change, "Rename or move a file, or set its time", File, FileChange, IN),
    Route("GET", f"{FILE}/ancestors", ancestors, "The folders above a file", Ancestors),
    Route("GET", f"{FILE}/children", children, "A page of a folder", Children, query=_PAGE),
    Route("POST", f"{FILE}/children", make_folder, "Make a folder", File, NewFolder, status=201),
)
