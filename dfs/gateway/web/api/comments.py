"""The calls for comments.

Comments are for those who read a file by their own right, or by a share for commenting or editing.
A comment is removed by its author, or by the file's owner.
"""

import errno
from datetime import datetime
from typing import Annotated

from msgspec import Meta, Struct

from dfs.client import origin
from dfs.client.classes import protection_in
from dfs.errors import os_failure
from dfs.gateway.accounts.accounts import Names
from dfs.gateway.accounts.notices import Notice
from dfs.gateway.common.rights import Node
from dfs.gateway.web import comments as stored
from dfs.gateway.web.api.files import FILE
from dfs.gateway.web.api.schemas import text_of, time_of
from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.errors import WebError, invalid

COMMENTS_MAX, TEXT_MAX = 500, 2000


class NewComment(Struct, forbid_unknown_fields=True):
    """Plain text."""

    text: Annotated[str, Meta(max_length=TEXT_MAX)]


class Comment(Struct):
    """One comment."""

    comment_id: str
    author: str
    created_at: datetime
    text: str
    may_remove: bool
    author_full_name: str = ""


class Comments(Struct):
    """The comments of a file, the oldest first."""

    comments: list[Comment]


async def _node(call: Call, *, changes: bool = False) -> Node:
    node = await call.node()
    if not node.may_comment:
        text = "You may not see or write comments here."
        raise WebError(403, "forbidden", text, "Ask the owner for the permission `comment`.")
    if changes and not call.principal.may_change:
        raise os_failure(errno.EACCES)
    return node


def _may_remove(call: Call, node: Node, comment: stored.Comment) -> bool:
    return call.principal.account.uid in (comment.uid, node.attributes.uid)


async def _shown(call: Call, node: Node, one: stored.Comment) -> Comment:
    author = await Names(call.parts.accounts).of(one.uid, one.time_ns)
    has_uid_still = author == await call.parts.accounts.shown(one.uid)
    full_name = await call.parts.accounts.full_names.of(one.uid) if has_uid_still else ""
    may_remove = _may_remove(call, node, one)
    return Comment(one.id, author, time_of(one.time_ns), one.text, may_remove, full_name)


async def listed(call: Call) -> Comments:
    node, store = await _node(call), call.parts.comments
    found = await store.threads.read(await store.thread_of(node)) or ()
    if found:
        origin.note_read(node.inode, "comments")
    return Comments([await _shown(call, node, one) for one in found])


async def add(call: Call) -> Comment:
    text, node = (await call.json(NewComment)).text.strip(), await _node(call, changes=True)
    if not text:
        raise invalid("The comment is empty.", "Write something.")
    parts, account = call.parts, call.principal.account
    new = stored.Comment(parts.env.random.token(8).hex(), account.uid, call.began_ns, text)

    def adding(old: tuple[stored.Comment, ...] | None) -> tuple[stored.Comment, ...]:
        if len(old or ()) >= COMMENTS_MAX:
            text = f"A file has {COMMENTS_MAX} comments at most."
            raise WebError(409, "too_many", text, "Remove old ones.")
        return (*(old or ()), new)

    name = await parts.comments.thread_of(node, make=True)
    protect_as = await protection_in(parts.client, node.attributes, 0)
    thread = await parts.comments.threads.put(name, adding, protect_as=protect_as)
    call.record("comment", node)
    uids = dict.fromkeys((node.attributes.uid, *(one.uid for one in thread)))
    others = [uid for uid in uids if uid != account.uid and await _still_may(call, uid, node)]
    notice = Notice(
        "comment",
        await parts.accounts.display_name(account.uid),
        node.inode,
        text_of(node.name),
        text,
        folder=above.inode if (above := node.parent) else 0,
        identity=(await parts.share_rights.identities.held_by(node.inode)).number,
        comment=new.id,
    )
    await parts.notices.send(others, notice, protect_as=protect_as)
    return await _shown(call, node, new)


async def _still_may(call: Call, uid: int, node: Node) -> bool:
    found = await call.parts.holdings.node_for(uid, node.inode)
    return found is not None and found.may_comment


async def remove(call: Call) -> None:
    node, store, id = await _node(call, changes=True), call.parts.comments, call.segments["id"]
    name = await store.thread_of(node)
    found = next((one for one in await store.threads.read(name) or () if one.id == id), None)
    if found is None:
        raise WebError(404, "not_found", "There is no such comment.", "It may be removed.")
    if not _may_remove(call, node, found):
        raise os_failure(errno.EACCES)
    rest = await store.threads.change(name, lambda old: tuple(one for one in old if one.id != id))
    await call.parts.notices.withdraw((node.attributes.uid, *(one.uid for one in rest or ())), id)
    call.record("comment", node, f"removed one of {await call.parts.accounts.shown(found.uid)}")


_ALL = f"{FILE}/comments"
ROUTES = (
    Route("GET", _ALL, listed, "The comments of a file or folder", Comments),
    Route("POST", _ALL, add, "Write a comment", Comment, NewComment, status=201),
    Route("DELETE", _ALL + "/{id}", remove, "Remove a comment", status=204),
)
