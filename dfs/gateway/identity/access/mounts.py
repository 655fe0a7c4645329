"""What file permissions let a user do: on a mount, in the trash, and in snapshots."""

import errno
import stat

from dfs.client import Client, versions
from dfs.client.trash import TrashCan
from dfs.errors import NO_SNAPSHOT, Failure, ignoring, quoted
from dfs.gateway.identity.access.questions import Action, Place, Verdict
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.rules.namespace import flags
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, in_group, may, sticky_forbids

_VERBS = {
    READ: "read",
    WRITE: "write",
    EXECUTE: "enter",
    READ | EXECUTE: "list",
    WRITE | EXECUTE: "change the names in",
}


def needed(place: Place, action: Action) -> tuple[int, int]:
    """The depth of the file whose permissions decide, and the permissions that it takes."""
    last = len(place.ancestry) - 1
    if action is Action.DELETE:
        return last - 1, WRITE | EXECUTE
    if action is Action.WRITE:
        return last, WRITE | EXECUTE if stat.S_ISDIR(place.last.mode) else WRITE
    return last, READ if action is Action.READ else READ | EXECUTE


def by_permissions(way: str, caller: Credentials, place: Place, action: Action) -> Verdict:
    depth, wanted = needed(place, action)
    for at, want in (*((above, EXECUTE) for above in range(depth)), (depth, wanted)):
        found = place.ancestry[at].attributes
        if not may(found, caller, want):
            text = f"may not {_VERBS[want]} {quoted(place.path_at(at))}: {_rule(found, caller)}"
            return Verdict(way, False, text)
    decider = place.ancestry[depth].attributes
    if action is Action.DELETE and sticky_forbids(decider, place.last, caller):
        return Verdict(way, False, f"{quoted(place.path_at(depth))} has the sticky bit")
    forbidding = {Action.DELETE: flags.FIXED, Action.WRITE: flags.IMMUTABLE}.get(action, 0)
    if fixed := (decider.flags | place.last.flags) & forbidding:
        return Verdict(way, False, f"it or its directory is {flags.describe(fixed)}")
    text = f"may {_VERBS[wanted]} {quoted(place.path_at(depth))}: {_rule(decider, caller)}"
    return Verdict(way, True, text)


def _rule(found: Attributes, caller: Credentials) -> str:
    mode = f"mode {stat.S_IMODE(found.mode):04o}"
    if caller.uid == 0:
        return "permissions do not bind root"
    if caller.uid == found.uid:
        return f"{mode}, as its owner"
    if found.acl:
        return "its ACL"
    return (
        f"{mode}, as a member of group {found.gid}"
        if in_group(caller, found.gid)
        else f"{mode}, as others"
    )


async def in_trash(client: Client, caller: Credentials, place: Place) -> list[Verdict]:
    """Nothing if the path has no earlier files there."""
    kept = await TrashCan(client, ROOT).versions(place.path)
    seen = []
    with ignoring(errno.EACCES):
        seen = await TrashCan(client, caller).versions(place.path)
    text = f"sees {len(seen)} of the {len(kept)} earlier files of that name"
    return [Verdict("trash", bool(seen), text)] if kept else []


async def in_snapshots(client: Client, caller: Credentials, place: Place) -> list[Verdict]:
    """Nothing if no snapshot has the path."""
    entered = {snapshot.number for snapshot in await versions.open_to(client, caller)}
    having = readable = 0
    for snapshot in await versions.open_to(client, ROOT):
        if path := await _path_in(client, snapshot.root, place):
            is_reached = all(may(directory, caller, EXECUTE) for directory in path[:-1])
            having += 1
            readable += snapshot.number in entered and is_reached and may(path[-1], caller, READ)
    text = f"may read it in {readable} of the {having} snapshots that have it"
    return [Verdict("snapshots", bool(readable), text)] if having else []


async def _path_in(client: Client, root: int, place: Place) -> list[Attributes]:
    try:
        path = [await client.attributes(root)]
        for name in place.names_from(0):
            path.append(await client.lookup(path[-1].inode, name))
    except Failure as failure:
        is_absent = failure.errno in (errno.ENOENT, errno.ENOTDIR, errno.ESTALE)
        if not is_absent and failure.detail != NO_SNAPSHOT:
            raise
        return []
    return path
