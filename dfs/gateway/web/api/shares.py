"""The calls that create, list and end shares, and that edit a shared file.

A share cannot be shared on. Whoever may read a file may share it, so its owner sees and ends the
shares that others have made. An administrator sees and ends all.
"""

from __future__ import annotations

import errno
import stat
from datetime import datetime
from typing import Annotated, Literal

from msgspec import Meta, Struct
from msgspec.structs import replace

from dfs.daemon import memory_budget
from dfs.errors import ignoring, os_failure
from dfs.gateway.accounts import shares as stored
from dfs.gateway.accounts.shares import GIVEN_MAX
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.content import save_options_of
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.schemas import File, Kind, text_of, time_of
from dfs.gateway.web.authentication import origin_of
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.saving import Destination
from dfs.gateway.web.share_rights import reached
from dfs.namespace.permissions import EXECUTE, READ, WRITE

Permission = Literal["view", "edit"]
Names = Annotated[list[Annotated[str, Meta(max_length=256)]], Meta(max_length=50)]
LATEST_NS = 2**63 - 1


class Link(Struct, forbid_unknown_fields=True):
    """A public link, which may ask for a password."""

    password: Annotated[str, Meta(max_length=256)] | None = None


class NewShares(Struct, forbid_unknown_fields=True):
    """Who gets a share: one is made for each person, each group and the link."""

    permission: Permission = "view"
    users: Names = []
    groups: Names = []
    link: bool | Link = False
    expires_at: Annotated[datetime, Meta(tz=True)] | None = None
    message: Annotated[str, Meta(max_length=1000)] = ""


class Share(Struct):
    """A share. A link's `url` is returned only once, when it is made."""

    share_id: str
    file: File
    maker: str
    user: str | None
    group: str | None
    is_link: bool
    url: str | None
    has_password: bool
    permission: Permission
    expires_at: datetime | None
    message: str


class Made(Struct):
    """New shares."""

    shares: list[Share]


class Shares(Struct, omit_defaults=True):
    """The shares of a person. `by_others` are shares of their files, and lack messages."""

    given: list[Share]
    received: list[Share]
    by_others: list[Share] = []


async def give(call: Call) -> Made:
    if call.principal.is_device:
        raise WebError(403, "forbidden", "A device's token cannot share.", "Use a browser.")
    node = await call.node()
    _must_be_shareable(node)
    wanted, shares = await call.json(NewShares), call.parts.shares
    model = _model(call, node, wanted)
    new = [(one, "") for one in await _for_people(call, model, wanted)]
    if wanted.link is not False:
        await _must_allow_link(call, node)
        new.append(await _link(call, model, wanted.link))
    await _require_space(call, len(new))
    for one, _ in new:
        await shares.add(one)
    file = await described(call, node)
    return Made([await _shown(call, one, file, token) for one, token in new])


def _must_be_shareable(node: Node) -> None:
    right = node.right_to(READ | EXECUTE if node.is_folder else READ)
    if right is None or right.share_id or not right.may_change:
        raise os_failure(errno.EACCES)
    if not (node.is_folder or stat.S_ISREG(node.attributes.mode)):
        raise invalid("Only files and folders can be shared.", "Share what it leads to.")


async def _must_allow_link(call: Call, node: Node) -> None:
    if not await call.parts.shares.allows_links():
        text = "The administrator has turned off public links."
        raise WebError(403, "forbidden", text, "Share with people or groups.")
    names, home = [step.name for step in node.ancestry[1:]], call.principal.account.home.split("/")
    above_home = [bytes_of(name) for name in home if name][:-1]
    if names == above_home[: len(names)]:
        text = "A link to this folder would publish the homes in it, yours included."
        raise WebError(403, "forbidden", text, "Choose a folder further down.")


def _model(call: Call, node: Node, wanted: NewShares) -> stored.Share:
    """Return what all new shares have in common. None outlives the token."""
    end = wanted.expires_at
    expires_ns = 0 if end is None else min(int(end.timestamp()) * 10**9, LATEST_NS)
    if end is not None and expires_ns <= call.parts.env.clock.wall_ns():
        raise invalid("The share would have ended already.", "Choose a later day.")
    expires_ns = min(filter(None, (expires_ns, call.principal.ends_ns)), default=0)
    model = stored.Share("", call.principal.account.uid, node.inode, name=node.name.hex())
    model = replace(model, token=call.principal.token)
    if not node.is_folder:
        folder, now_ns = node.ancestry[-2].attributes.inode, call.parts.client.now_ns()
        model = replace(model, folder=folder, owner=node.attributes.uid, seen_ns=now_ns)
    may_change = wanted.permission == "edit"
    return replace(model, may_change=may_change, expires_ns=expires_ns, message=wanted.message)


async def _for_people(call: Call, model: stored.Share, wanted: NewShares) -> list[stored.Share]:
    found = []
    for name in dict.fromkeys(wanted.users):
        account = await call.parts.accounts.by_name(name)
        if account is None or account.uid == model.maker:
            raise invalid(f"Nobody else is called {name!r}.", "Check the name.")
        found.append(replace(model, id=call.parts.shares.new_id(), user=account.uid))
    for name in dict.fromkeys(wanted.groups):
        gid = await call.parts.accounts.groups.gid_of(name)
        if gid is None:
            raise invalid(f"No group is called {name!r}.", "Check the name.")
        found.append(replace(model, id=call.parts.shares.new_id(), group=gid))
    return found


async def _link(call: Call, model: stored.Share, link: bool | Link) -> tuple[stored.Share, str]:
    if model.may_change:
        raise invalid("A link cannot allow changes.", "Choose `view`, or share with a person.")
    if isinstance(link, Link) and link.password:
        model = replace(model, password=await call.parts.passwords.hash(link.password))
    return call.parts.shares.as_link(model)


async def _require_space(call: Call, count: int) -> None:
    shares, uid = call.parts.shares, call.principal.account.uid
    if not count:
        raise invalid("The share has no receiver.", "Name `users` or `groups`, or set `link`.")
    await shares.tidy(uid)
    if len(await shares.given(uid)) + count > GIVEN_MAX:
        text = f"One person can give {GIVEN_MAX} shares at most."
        raise WebError(409, "too_many", text, "End some, or share a folder.")


async def listed(call: Call) -> Shares:
    id, shares, account = (
        call.request.query.get("file_id"),
        call.parts.shares,
        call.principal.account,
    )
    node, is_all = await call.node(id) if id else None, call.request.query.get("all") == "true"
    if is_all and not _is_administrator(call):
        text = "Only an administrator sees all shares."
        raise WebError(403, "forbidden", text, "Leave out `all`.")
    only = node.inode if node else 0
    given = await _reachable(call, await shares.given(account.uid), only)
    received = await _reachable(call, await shares.received(account), only)
    by_others = []
    async for share in shares.each():
        if share.maker == account.uid:
            continue
        if is_all and node is None:
            top = await reached(call.finder.by_id(await call.parts.share_rights.top_of(share)))
        elif (top := await _of_own_file(call, share, node, of_any=is_all)) is None:
            continue
        memory_budget.take(stored.SHARE_BYTES)
        file = _missing(share) if top is None else await described(call, top)
        by_others.append(await _shown(call, replace(share, message=""), file))
    return Shares(given, received, by_others)


def _is_administrator(call: Call) -> bool:
    return call.principal.account.role == "admin" and not call.principal.top


async def _of_own_file(
    call: Call, share: stored.Share, node: Node | None, *, of_any: bool = False
) -> Node | None:
    """Return a share's file, if the principal owns that, or owns `node` and the share covers it.

    `of_any`: `node` may belong to anybody.
    """
    account, top = call.principal.account, await call.parts.share_rights.top_of(share)
    if node is None:
        is_owner = await _owner_of(call, top) == account.uid and account.role != "guest"
        return await reached(call.finder.by_id(top)) if is_owner else None
    is_owner = node.attributes.uid == account.uid and account.role != "guest"
    if not (is_owner or of_any) or all(step.attributes.inode != top for step in node.ancestry):
        return None
    if top != node.inode:
        shared = await reached(_shared_with(call, share, node))
        if shared is None or shared.right_to(EXECUTE if shared.is_folder else READ) is None:
            return None
    return await reached(call.finder.by_id(top))


async def _shared_with(call: Call, share: stored.Share, node: Node) -> Node:
    finder, _ = await call.parts.share_rights.open(share)
    return await finder.by_id(node.inode)


async def _owner_of(call: Call, inode: int) -> int | None:
    with ignoring(errno.ENOENT):
        return (await call.parts.client.attributes(inode)).uid
    return None


async def _reachable(call: Call, shares: list[stored.Share], only: int) -> list[Share]:
    """Return the shares whose files the principal reaches; with `only`, those of that inode."""
    found = []
    for share in shares:
        top = await call.parts.share_rights.top_of(share)
        node = await reached(call.finder.by_id(top)) if only in (0, top) else None
        if node is not None:
            found.append(await _shown(call, share, await described(call, node)))
        elif share.maker == call.principal.account.uid and not (only or call.principal.top):
            found.append(await _shown(call, share, _missing(share)))
    return found


def _missing(share: stored.Share) -> File:
    """Stands for a file that is gone. It may come back, so its maker can still end the share."""
    name, never = text_of(bytes.fromhex(share.name)), time_of(0)
    kind: Kind = "file" if share.folder else "folder"
    return File(str(share.inode), None, name, name, kind, 0, never, never, "", [], "", "")


async def end(call: Call) -> None:
    id, principal = call.request.query.get("file_id"), call.principal
    node = await call.node(id) if id else None  # first, so that no answer reveals others' shares
    share = await call.parts.shares.find(call.segments["share_id"])
    if share is None or not await _may_end(call, share, node):
        raise WebError(404, "not_found", "There is no such share.", "It may have ended.")
    if not principal.may_change:
        raise os_failure(errno.EACCES)
    await call.parts.shares.remove(share)


async def _may_end(call: Call, share: stored.Share, node: Node | None) -> bool:
    """Its maker and its receiver may, an administrator, and the owner of the shared file.

    For the share of a folder above a file, its owner names that file, `node`, but cannot end
    what the folder's own owner has shared.
    """
    principal = call.principal
    if principal.account.uid in (share.maker, share.user):
        return not principal.top or bool(await _reachable(call, [share], 0))
    if _is_administrator(call) or await _of_own_file(call, share, None):
        return True
    top = await _of_own_file(call, share, node) if node else None
    if top is not None and top.attributes.uid == share.maker:
        text = "The owner of the folder has shared it."
        raise WebError(403, "forbidden", text, "Move your file out of that folder.")
    return top is not None


async def _shown(call: Call, share: stored.Share, file: File, token: str = "") -> Share:
    accounts = call.parts.accounts
    return Share(
        share.id,
        file,
        await accounts.shown(share.maker),
        None if share.user is None else await accounts.shown(share.user),
        None if share.group is None else await accounts.groups.name_of(share.group),
        bool(share.digest),
        f"{call.parts.url or origin_of(call.request)}/s/{token}" if token else None,
        bool(share.password),
        "edit" if share.may_change else "view",
        time_of(share.expires_ns) if share.expires_ns else None,
        share.message,
    )


async def replace_content(call: Call) -> File:
    """Replace a file by its id. So a file that is shared without its folder can be edited."""
    node = await call.node()
    if node.right_to(WRITE) is None:
        raise os_failure(errno.EACCES)
    if not stat.S_ISREG(node.attributes.mode):
        raise os_failure(errno.EISDIR if node.is_folder else errno.EINVAL)
    options = replace(save_options_of(call, node.name, "replace"), on_conflict="replace")
    to = Destination.of(call, Node(node.ancestry[:-1], node.rights), options)
    new, _ = await to.save(call.request.body)
    call.note(str(new.inode), new.name)
    await call.parts.share_rights.follow(node, new)
    moved = (one._replace(top=new.inode) if one.top == node.inode else one for one in node.rights)
    return await described(call, Node(new.ancestry, tuple(moved)))


ROUTES = (
    Route("PUT", API + "/files/{file_id}/content", replace_content, "Replace a file", File, bytes),
    Route("POST", API + "/files/{file_id}/share", give, "Share", Made, NewShares, status=201),
    Route(
        "GET", f"{API}/shares", listed, "One's shares", Shares, query={"file_id": str, "all": bool}
    ),
    Route(
        "DELETE", API + "/shares/{share_id}", end, "End a share", query={"file_id": str}, status=204
    ),
)
