"""What a path on the command line means in the cluster.

    relative, in a mount          from the working directory, as for any other program
    with a mount point in front   what is there on that mount
    crypt://NAME/PATH             in that encrypted folder (`dfs.cli.encrypted_session`)
    otherwise                     from the cluster's root

If the cluster itself has a directory with the mount point's path, an absolute path means that one:
scripts that name the cluster's paths do the same on every machine. A path on a mount of another
cluster is refused.

No mount is accessed, except to ask whose it is. That is answered even while the masters are away.
"""

import errno
import json
import os
from contextlib import suppress
from typing import Any, Literal

from dfs.cli.output import remark
from dfs.cli.target import EncryptedSession, FileSession, PlainSession, WebSession
from dfs.daemon.mountinfo import Mounted, mount_table, source_of
from dfs.errors import Code, Failure, printable
from dfs.library.trees import find_or_none
from dfs.remote.crypt import marks

# What a command does with a path. "source": `DIR/.` is more than `DIR`. "target": it may not exist
# yet. "any": nor may its parents. "setting": it is not for the root by mistake.
Use = Literal["plain", "source", "target", "any", "setting"]
KIND, ABOUT = "fuse.dfs", "system.dfs.mount"
LINKS_MAX = 40


async def in_cluster(session: FileSession, text: str, use: Use = "plain") -> bytes:
    """Return the cluster's path for an argument. Raises Failure."""
    if isinstance(session, EncryptedSession):
        return os.fsencode(text)
    if marks.is_meant(text):
        raise _refusal("this command cannot use crypt://: give what `dfs crypt path` prints for it")
    mounts = _mounts()
    here = _working_directory()
    is_inside = _mount_of(here, mounts) is not None
    found = _on_mount(text, here, mounts) if text else None
    if is_inside and not text.startswith("/"):
        if found is None or _leaves(found[2]):
            raise _refusal(f"{text!r} is no path on the mount: give one within it")
    elif found is None or await _is_literal(session, text, found, use, is_inside=is_inside):
        if use == "setting" and not text.startswith("/") and not text.strip("./"):
            raise _refusal(f"{text!r} is on no mount: give / if you mean the cluster's root")
        return os.fsencode(text)
    mount, _, rest = found
    await _must_be_ours(session, mount, text)
    path = "/" + "/".join(name for name in (*mount.root.split("/"), *rest) if name)
    last = text.rstrip("/").rpartition("/")[2]
    end = "/." if use in ("source", "any") and last in (".", "..") else "/" * text.endswith("/")
    return os.fsencode(path.rstrip("/") + end or "/")


def the_root() -> str:
    """Return the path of a command that was given none. Deep in a mount, that may surprise."""
    here = _working_directory()
    mount = _mount_of(here, _mounts())
    if mount is not None and here != mount.mountpoint:
        remark("no path is given, so this is about the cluster's root; give . for this directory")
    return "/"


async def all_in_cluster(
    session: FileSession, texts: tuple[str, ...], use: Use = "plain"
) -> list[bytes]:
    """Return the cluster's paths for several arguments. If one is refused, all are."""
    return [await in_cluster(session, text, use) for text in texts]


# -- this machine


def _mounts() -> dict[str, Mounted]:
    """Return the visible mounts by their mount points; none if no cluster is mounted."""
    with suppress(OSError):
        table = {mount.mountpoint: mount for mount in mount_table()}
        if any(mount.kind == KIND for mount in table.values()):
            return table
    return {}


def _working_directory() -> str:
    """It may be the directory that the user has just removed, and wants back."""
    with suppress(OSError):
        return os.getcwd()
    with suppress(OSError):
        return os.readlink("/proc/self/cwd").removesuffix(" (deleted)")
    return "/"


def _mount_of(path: str, mounts: dict[str, Mounted]) -> Mounted | None:
    """Return the cluster's mount on which an absolute path without symbolic links lies."""
    while mounts and path not in mounts and path != os.path.dirname(path):
        path = os.path.dirname(path)
    found = mounts.get(path)
    return found if found is not None and found.kind == KIND and path != "/" else None


def _on_mount(
    text: str, here: str, mounts: dict[str, Mounted]
) -> tuple[Mounted, str, list[str]] | None:
    """Follow a path until it is on a mount.

    Returns the mount, the words of `text` that lead there, and the names from the mount point on.
    """
    at, links = "/" if text.startswith("/") else here, 0
    names, followed = [name for name in text.split("/") if name not in ("", ".")], list[str]()
    of_links = 0  # so many of the next names come from symbolic links
    while mounts and links <= LINKS_MAX:
        mount = _mount_of(at, mounts)
        if mount is not None and names[:1] != [".."]:
            below = at.removeprefix(mount.mountpoint).split("/")
            return mount, "/".join(followed), [*filter(None, below), *names]
        if not names:
            break
        name = names.pop(0)
        followed += [name] * (not of_links)
        of_links = max(0, of_links - 1)
        above, at = at, os.path.dirname(at) if name == ".." else os.path.join(at, name)
        if name != ".." and at not in mounts and os.path.islink(at):
            target = os.readlink(at)
            more = [name for name in target.split("/") if name not in ("", ".")]
            at, names = "/" if target.startswith("/") else above, more + names
            links, of_links = links + 1, of_links + len(more)
    return None


def _leaves(names: list[str]) -> bool:
    """Whether `..` leads out of the mount."""
    return os.path.normpath("/".join(["top", *names])).partition("/")[0] != "top"


def _about(mount: Mounted) -> dict[str, Any]:
    """Return what a mount says about itself. A dead one, or another user's, says nothing."""
    with suppress(OSError, ValueError):
        return dict(json.loads(os.getxattr(mount.mountpoint, ABOUT)))
    return {}


# -- the cluster


async def _is_literal(
    session: PlainSession,
    text: str,
    found: tuple[Mounted, str, list[str]],
    use: Use,
    *,
    is_inside: bool,
) -> bool:
    """Whether a path that leads onto a mount also has a meaning from the cluster's root."""
    prefix = os.fsencode("/" + found[1])
    may_be_new = use == "any" or (use == "target" and not found[2] and not text.endswith("/"))
    try:
        is_there = await find_or_none(session.fs, prefix) is not None
        if not is_there and may_be_new and not is_inside:
            is_there = await find_or_none(session.fs, os.path.dirname(prefix)) is not None
        is_there = is_there or await _is_in_trash(session, prefix)
    except Failure as failure:
        if failure.code is not Code.ERRNO:
            raise
        return False
    if is_there and is_inside:
        remark(f"warning: {text} is taken from the cluster's root; give a relative path otherwise")
    return is_there


async def _is_in_trash(session: PlainSession, path: bytes) -> bool:
    if isinstance(session, WebSession):
        return any(one.how != "snapshot" for one in await session.fs.versions(path))
    from dfs.client.trash import TrashCan

    return bool(await TrashCan(session.client, session.caller).versions(path))


async def _must_be_ours(session: PlainSession, mount: Mounted, text: str) -> None:
    about = _about(mount)
    if isinstance(session, WebSession):
        born_ns, is_named_alike = session.fs.born_ns, False
    else:
        born_ns = (await session.client.attributes(session.client.root_inode)).btime_ns
        is_named_alike = mount.source == source_of(session.settings.cluster)
    if about.get("born_ns") == born_ns or (is_named_alike and not about.get("born_ns")):
        return
    text += " is on a mount of another cluster or volume"
    raise _refusal(f"{text}: name that mount's configuration with --config FILE")


def _refusal(text: str) -> Failure:
    return Failure(Code.CONFIG, printable(text), errno=errno.EINVAL)
