"""The calls that create, list, change and end shares, and that edit a shared file.

A share cannot be shared on. Whoever may read a file may share it, so its owner sees and ends the
shares that others have made. So does a team with those of a disabled member. An administrator sees
and ends all.
"""

import errno
import stat
from datetime import datetime
from functools import partial
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from dfs.client import origin
from dfs.client.shards.isolation import has_missed, unless_away
from dfs.daemon import memory_budget
from dfs.errors import ignoring, os_failure
from dfs.files.user_files import CHANGE
from dfs.gateway.accounts import shares as stored
from dfs.gateway.accounts.link_terms import Terms
from dfs.gateway.accounts.notices import Notice
from dfs.gateway.accounts.shares import GIVEN_MAX
from dfs.gateway.common.encrypted_folders import EncryptedFolders
from dfs.gateway.common.media_types import Kind
from dfs.gateway.common.rights import Node
from dfs.gateway.search.words import folded
from dfs.gateway.web.api.content import SAVING, save_options_of
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.link_options import LinkOptions, changes_of
from dfs.gateway.web.api.schemas import File, text_of, time_of
from dfs.gateway.web.authentication import origin_of
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.conditions import SaveOptions
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.saving import Destination
from dfs.gateway.web.sharing.share_rights import reached
from dfs.net.http.connection import Body
from dfs.remote.crypt import marks
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE
from dfs.rules.namespace.shard_inodes import shard_of

Permission = stored.Permission
Limit = Annotated[int, Meta(ge=1, lt=2**62)]
FILES_MAX, BYTES_MAX = 1000, 10 << 30  # what a link takes by default
Names = Annotated[list[Annotated[str, Meta(max_length=256)]], Meta(max_length=50)]
LATEST_NS = 2**63 - 1


class Link(LinkOptions, forbid_unknown_fields=True):
    """A public link. `max_files` and `max_bytes` are for the permission `upload`.

    Shared caches may keep its files for `cache_s` seconds, unless it has a password or a limit.
    """

    password: Annotated[str, Meta(max_length=256)] | None = None
    max_files: Limit = FILES_MAX
    max_bytes: Limit = BYTES_MAX


class ShareChange(LinkOptions, forbid_unknown_fields=True):
    """What is to be different. With null a share has no last day, password, limit or caching."""

    permission: Permission | None = None
    expires_at: Annotated[datetime, Meta(tz=True)] | UnsetType | None = UNSET
    password: Annotated[str, Meta(max_length=256)] | UnsetType | None = UNSET
    max_files: Limit | None = None
    max_bytes: Limit | None = None


class Uploads(Struct):
    """What has arrived through a link, and its limits."""

    files: int
    bytes: int
    max_files: int
    max_bytes: int


class NewShares(Struct, forbid_unknown_fields=True):
    """Who gets a share: one is made for each person, each group and the link."""

    permission: Permission = "view"
    users: Names = []
    groups: Names = []
    link: bool | Link = False
    expires_at: Annotated[datetime, Meta(tz=True)] | None = None
    message: Annotated[str, Meta(max_length=1000)] = ""


class Share(Struct, omit_defaults=True):
    """A share. Only its maker gets a link's `url`, and none for a link from before 0.9.0.

    Somebody else's share `is_suspended` while its maker is disabled or cannot reach the file.
    """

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
    uploads: Uploads | None = None
    maker_full_name: str = ""
    user_full_name: str = ""
    is_suspended: bool = False
    downloads: int | None = None
    max_downloads: int | None = None
    requests_per_s: int | None = None
    bytes_per_s: int | None = None
    cache_s: int | None = None


class Made(Struct):
    """New shares."""

    shares: list[Share]


class Shares(Struct, omit_defaults=True):
    """The shares of a person. `by_others` are shares of their files, and lack messages.

    `teams` are the team folders of the person's groups. With `is_partial`, some servers have not
    answered: their team folders and `by_others` are missing, and other files are unavailable.
    """

    given: list[Share]
    received: list[Share]
    by_others: list[Share] = []
    teams: list[File] = []
    is_partial: bool = False


async def give(call: Call) -> Made:
    if call.principal.is_device:
        raise WebError(403, "forbidden", "A device's token cannot share.", "Use a browser.")
    node = await call.node()
    _must_be_shareable(node)
    wanted, shares = await call.json(NewShares), call.parts.shares
    model = _model(call, node, wanted)
    if wanted.permission == "upload":
        if wanted.users or wanted.groups or not node.is_folder:
            raise _only_links_take_uploads()
        node.caller_for(CHANGE)
    new = [(one, "") for one in await _for_people(call, model, wanted)]
    if wanted.link is not False:
        await _must_allow_link(call, node)
        if await EncryptedFolders(call.parts.client).cover(node):
            text = "It is end-to-end encrypted, so nobody could open it through a link."
            raise WebError(409, marks.REFUSAL, text, "Share it with people who have accounts.")
        new.append(await _link(call, model, wanted))
    terms = {}
    if isinstance(wanted.link, Link):
        link, _ = new[-1]
        terms = changes_of(link, Terms(), wanted.link)
    await _require_space(call, len(new))
    identity = await call.parts.share_rights.identify(node)
    new = [(replace(one, identity=identity), token) for one, token in new]
    for one, _ in new:
        if one.digest:
            await shares.add_link(one, **terms)
        else:
            await shares.add(one)
        call.record("share", node, await _in_words(call, one))
    await _notify(call, [one for one, _ in new], node)
    file = await described(call, node)
    return Made([await _shown(call, one, file, token) for one, token in new])


def _only_links_take_uploads() -> WebError:
    return invalid("Only a link to a folder takes uploads.", "Give people the permission `edit`.")


async def _in_words(call: Call, share: stored.Share) -> str:
    accounts, receiver = call.parts.accounts, "a link"
    if share.user is not None:
        receiver = await accounts.shown(share.user)
    if share.group is not None:
        receiver = f"group {await accounts.groups.name_of(share.group)}"
    terms = await call.parts.shares.terms_of(share)
    options = {name: getattr(terms, name) for name in LinkOptions.__struct_fields__}
    details = "".join(f", {name} {value}" for name, value in options.items() if value)
    return f"{share.id}: {share.permission} for {receiver}{details}"


async def _notify(call: Call, shares: list[stored.Share], node: Node) -> None:
    maker, gids = call.principal.account, {one.group for one in shares} - {None}
    uids = [one.user for one in shares if one.user is not None]
    for account in await call.parts.accounts.all() if gids else ():
        if account.uid != maker.uid and not gids.isdisjoint((account.gid, *account.groups)):
            uids.append(account.uid)
    notice = Notice(
        "share",
        await call.parts.accounts.display_name(maker.uid),
        node.inode,
        text_of(node.name),
        shares[0].message,
        folder=shares[0].folder,
        identity=shares[0].identity,
    )
    await call.parts.notices.send(uids, notice)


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
    expires_ns = _end_ns(call, wanted.expires_at)
    model = stored.Share("", call.principal.account.uid, node.inode, name=node.name.hex())
    model = replace(model, token=call.principal.token)
    if not node.is_folder:
        folder, now_ns = node.ancestry[-2].attributes.inode, call.parts.client.now_ns()
        model = replace(model, folder=folder, owner=node.attributes.uid, seen_ns=now_ns)
    return replace(model, **_may(wanted.permission), expires_ns=expires_ns, message=wanted.message)


def _may(permission: Permission) -> dict[str, bool]:
    return {"may_change": permission == "edit", "may_comment": permission == "comment"}


def _end_ns(call: Call, end: datetime | None) -> int:
    expires_ns = 0 if end is None else min(int(end.timestamp()) * 10**9, LATEST_NS)
    if end is not None and expires_ns <= call.parts.env.clock.wall_ns():
        raise invalid("The share would have ended already.", "Choose a later day.")
    return min(filter(None, (expires_ns, call.principal.ends_ns)), default=0)


async def _for_people(call: Call, model: stored.Share, wanted: NewShares) -> list[stored.Share]:
    found = []
    for name in dict.fromkeys(wanted.users):
        account = await call.parts.accounts.by_name(name)
        if account is None:
            await _refuse_full_name(call, name)
        if account is None or account.uid == model.maker:
            raise invalid(f"Nobody else is called {name!r}.", "Check the name.")
        found.append(replace(model, id=call.parts.shares.new_id(), user=account.uid))
    for name in dict.fromkeys(wanted.groups):
        gid = await call.parts.accounts.groups.gid_of(name)
        if gid is None:
            raise invalid(f"No group is called {name!r}.", "Check the name.")
        found.append(replace(model, id=call.parts.shares.new_id(), group=gid))
    return found


async def _refuse_full_name(call: Call, name: str) -> None:
    """Anybody can take any full name, so the maker has to see whom it means."""
    accounts = call.parts.accounts
    logins = [
        one.name
        for one in await accounts.all()
        if one.enabled and folded(await accounts.full_names.of(one.uid)) == folded(name)
    ]
    if name and logins:
        text = f"{name!r} is a full name, which several people can have."
        raise invalid(text, f"Give the login name: {' or '.join(sorted(logins))}.")


async def _link(call: Call, model: stored.Share, wanted: NewShares) -> tuple[stored.Share, str]:
    link = wanted.link if isinstance(wanted.link, Link) else Link()
    if wanted.permission in ("comment", "edit"):
        raise _links_change_nothing()
    if wanted.permission == "upload":
        model = replace(model, files_max=link.max_files, bytes_max=link.max_bytes)
    if link.password:
        model = replace(model, password=await call.parts.passwords.hash(link.password))
    return call.parts.shares.as_link(model)


def _links_change_nothing() -> WebError:
    return invalid("A link cannot allow changes.", "Choose `view`, or share with a person.")


def _may_manage(call: Call, share: stored.Share) -> bool:
    """A token manages only the shares that it has made, and that end with it."""
    principal = call.principal
    is_same = bool(principal.session) or principal.token == share.token
    return principal.account.uid == share.maker and principal.may_change and is_same


async def change(call: Call) -> Share:
    wanted, shares = await call.json(ShareChange), call.parts.shares
    share = await shares.find(call.segments["share_id"])
    if share is None or share.maker != call.principal.account.uid:
        raise _no_share()
    if not _may_manage(call, share):
        text = "A token changes only the shares that it has made."
        raise WebError(403, "forbidden", text, "Use a browser.")
    node = await call.node(str(await call.parts.share_rights.top_of(share)))
    fields = await _changes(call, share, wanted)
    terms = changes_of(replace(share, **fields), await shares.terms_of(share), wanted)
    changed = await shares.set(share.id, **fields) if fields else share
    if changed is None:
        raise _no_share()
    await shares.set_terms(changed, **terms)
    call.record("share-change", node, await _in_words(call, changed))
    if share.may_change and not changed.may_change:
        await call.parts.uploads.purge_forbidden()
        await call.parts.locks.purge()
    return await _shown(call, changed, await described(call, node))


async def _changes(call: Call, share: stored.Share, wanted: ShareChange) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    if wanted.permission not in (None, share.permission):
        if share.digest:
            raise invalid("A link keeps its permission.", "Make another link.")
        if wanted.permission == "upload":
            raise _only_links_take_uploads()
        fields |= _may(wanted.permission or share.permission)
    if wanted.expires_at is not UNSET:
        fields["expires_ns"] = _end_ns(call, wanted.expires_at)
    if wanted.password is not UNSET:
        if not share.digest:
            raise invalid("Only links have passwords.", "Leave it out.")
        fields["password"] = (
            wanted.password and await call.parts.passwords.hash(wanted.password)
        ) or ""
    if wanted.max_files or wanted.max_bytes:
        if share.permission != "upload":
            raise _only_links_take_uploads()
        fields["files_max"] = wanted.max_files or share.files_max
        fields["bytes_max"] = wanted.max_bytes or share.bytes_max
    return fields


def _no_share() -> WebError:
    return WebError(404, "not_found", "There is no such share.", "It may have ended.")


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
    received = await _reachable(call, await shares.received(account), only)
    given, by_others = list[Share](), list[Share]()
    if call.request.query.get("received") != "true":
        given = await _reachable(call, await shares.given(account.uid), only)
        by_others = await _by_others(call, node, is_all=is_all)
    teams = [] if node else await call.parts.team_folders(call.principal)
    shown_teams = [await described(call, one) for one in teams]
    return Shares(given, received, by_others, shown_teams, has_missed())


async def _by_others(call: Call, node: Node | None, *, is_all: bool) -> list[Share]:
    """It reads all shares of the cluster."""
    found = []
    async for share in call.parts.shares.each():
        if share.maker != call.principal.account.uid and _may_cover(share, node):
            showing = partial(_by_other, call, share, node, is_all=is_all)
            if shown := await unless_away(call.parts.client, share.inode, showing, None):
                found.append(shown)
    return found


def _may_cover(share: stored.Share, node: Node | None) -> bool:
    return node is None or shard_of(share.inode) in (0, shard_of(node.inode))


async def _by_other(
    call: Call, share: stored.Share, node: Node | None, *, is_all: bool
) -> Share | None:
    if is_all and node is None:
        top = await reached(call.finder.by_id(await call.parts.share_rights.top_of(share)))
    elif (top := await _of_own_file(call, share, node, of_any=is_all)) is None:
        return None
    memory_budget.take(stored.SHARE_BYTES)
    file = _missing(share) if top is None else await described(call, top)
    return await _shown(call, replace(share, message=""), file)


def _is_administrator(call: Call) -> bool:
    return call.principal.account.role == "admin" and not call.principal.top


async def _of_own_file(
    call: Call, share: stored.Share, node: Node | None, *, of_any: bool = False
) -> Node | None:
    """Return a share's file, if the principal owns that, or owns `node` and the share covers it.

    `of_any`: `node` may belong to anybody.
    """
    account, top = call.principal.account, await call.parts.share_rights.top_of(share)
    if node is None or node.inode == top:
        left = await _left_to_team(call, share, top)
        if left is not None:
            return left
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


async def _left_to_team(call: Call, share: stored.Share, top: int) -> Node | None:
    """Return the file of a leaver's share, if it belongs to one of the principal's teams."""
    account = call.principal.account
    if account.role == "guest" or await call.parts.accounts.active(share.maker) is not None:
        return None
    node = await reached(call.finder.by_id(top))
    if node is None or node.right_to(WRITE) is None:
        return None
    teams = await call.parts.teams.all()
    gids = (teams.get(str(step.attributes.inode)) for step in node.ancestry)
    return node if any(gid in (account.gid, *account.groups) for gid in gids) else None


async def _shared_with(call: Call, share: stored.Share, node: Node) -> Node:
    finder, _ = await call.parts.share_rights.open(share)
    return await finder.by_id(node.inode)


async def _owner_of(call: Call, inode: int) -> int | None:
    with ignoring(errno.ENOENT):
        return (await call.parts.client.attributes(inode)).uid if inode else None
    return None


async def _reachable(call: Call, shares: list[stored.Share], only: int) -> list[Share]:
    """Return the shares whose files the principal reaches; with `only`, those of that inode."""
    found: list[Share | None] = []
    for share in shares:
        if not only or shard_of(only) == shard_of(share.inode):
            showing = partial(_if_reachable, call, share, only)
            shown = await unless_away(call.parts.client, share.inode, showing, UNSET)
            found.append(await _away(call, share) if shown is UNSET else shown)
    return [one for one in found if one is not None]


async def _if_reachable(call: Call, share: stored.Share, only: int) -> Share | None:
    top = await call.parts.share_rights.top_of(share)
    node = await reached(call.finder.by_id(top)) if only in (0, top) else None
    if node is not None:
        return await _shown(call, share, await described(call, node))
    is_listed = share.maker == call.principal.account.uid and not (only or call.principal.top)
    return await _shown(call, share, _missing(share)) if is_listed else None


async def _away(call: Call, share: stored.Share) -> Share | None:
    """Nothing can say now whether a token for one folder reaches the file."""
    file = replace(_missing(share), is_unavailable=True)
    return None if call.principal.top else await _shown(call, share, file)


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
        raise _no_share()
    if not principal.may_change:
        raise os_failure(errno.EACCES)
    await call.parts.shares.remove(share)
    finding = partial(call.parts.share_rights.top_of, share)
    shared_inode = await unless_away(call.parts.client, share.inode, finding, 0)
    origin.note("unshare", shared_inode, detail=await _in_words(call, share))
    if share.may_change:
        await call.parts.uploads.purge_forbidden()
        await call.parts.locks.purge()
    await call.parts.backups.purge()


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
    accounts, shares, uploads = call.parts.accounts, call.parts.shares, None
    token = token or (shares.token_of(share) if _may_manage(call, share) else "")
    if share.files_max:
        arrived = await shares.uploaded.read(share.id) or stored.Uploaded()
        uploads = Uploads(arrived.files, arrived.bytes, share.files_max, share.bytes_max)
    terms = await shares.terms_of(share)
    is_own = share.maker == call.principal.account.uid
    return Share(
        share.id,
        file,
        await accounts.shown(share.maker),
        None if share.user is None else await accounts.shown(share.user),
        None if share.group is None else await accounts.groups.name_of(share.group),
        bool(share.digest),
        f"{call.parts.url or origin_of(call.request)}/s/{token}" if token else None,
        bool(share.password),
        share.permission,
        time_of(share.expires_ns) if share.expires_ns else None,
        share.message,
        uploads,
        maker_full_name=await accounts.full_names.of(share.maker),
        user_full_name="" if share.user is None else await accounts.full_names.of(share.user),
        is_suspended=not (is_own or file.is_unavailable or await _gives_access(call, share)),
        downloads=terms.downloads if share.digest and not uploads else None,
        max_downloads=terms.max_downloads or None,
        requests_per_s=terms.requests_per_s or None,
        bytes_per_s=terms.bytes_per_s or None,
        cache_s=terms.cache_s or None,
    )


async def _gives_access(call: Call, share: stored.Share) -> bool:
    with ignoring(errno.ENOENT):
        await call.parts.share_rights.open(share)
        return True
    return False


async def replace_content(call: Call) -> File:
    node = await call.node()
    options = replace(
        save_options_of(call, node.name, "replace", node.directory), on_conflict="replace"
    )
    return await described(call, await replace_file(call, node, options, call.request.body))


async def replace_file(call: Call, node: Node, options: SaveOptions, body: Body) -> Node:
    """Save a body in a file's place. So a file that is shared without its folder can be edited."""
    if node.right_to(WRITE) is None:
        raise os_failure(errno.EACCES)
    if not stat.S_ISREG(node.attributes.mode):
        raise os_failure(errno.EISDIR if node.is_folder else errno.EINVAL)
    new, _ = await Destination.of(call, Node(node.ancestry[:-1], node.rights), options).save(body)
    call.note(str(new.inode), new.name)
    await call.parts.share_rights.follow(node, new)
    await call.parts.share_rights.follow_hard_link(node)
    moved = (one._replace(top=new.inode) if one.top == node.inode else one for one in node.rights)
    return Node(new.ancestry, tuple(moved))


_OF_LISTS = {"file_id": str, "all": bool, "received": bool}
ROUTES = (
    Route(
        "PUT",
        API + "/files/{file_id}/content",
        replace_content,
        "Replace a file",
        File,
        bytes,
        SAVING,
    ),
    Route("POST", API + "/files/{file_id}/share", give, "Share", Made, NewShares, status=201),
    Route("GET", f"{API}/shares", listed, "One's shares", Shares, query=_OF_LISTS),
    Route("PATCH", API + "/shares/{share_id}", change, "Change a share", Share, ShareChange),
    Route(
        "DELETE", API + "/shares/{share_id}", end, "End a share", query={"file_id": str}, status=204
    ),
)
