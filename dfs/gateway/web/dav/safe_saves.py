"""Lets a file that a program saves in several requests stay the same file to its users.

Office programs PUT under another name and MOVE that over the old file. Some move the old file away
first. The new file then takes over owner, permissions, attributes, shares and versions, but only if
the mover has just made it and may write the old one. Otherwise he could rename a secret into a file
of his own.

A folder's attribute `VACATED` has the names that files were last moved away from, as JSON.
"""

from __future__ import annotations

import errno
import stat
from contextlib import suppress
from typing import NamedTuple

import msgspec

from dfs.client.classes import set_class
from dfs.errors import Code, ignoring
from dfs.files.inheritance import take_after
from dfs.files.user_files import attribute_of
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import Call
from dfs.gateway.web.share_rights import reached
from dfs.gateway.web.shared_file_replacement import GAP_NS
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetXattr
from dfs.messages.trash import ListLost, LostNames, PurgeLost
from dfs.namespace.permissions import READ, WRITE
from dfs.upgrade.levels import OFFICE

VACATED, VACATED_KEPT = b"trusted.web.vacated", 8
NEW_NS = 3600 * 10**9  # a large file is made when its upload begins


class _Vacated(NamedTuple):
    uid: int
    name: bytes
    inode: int
    time_ns: int


async def _vacated(call: Call, folder: Node) -> list[_Vacated]:
    with suppress(msgspec.DecodeError):
        stored = await attribute_of(call.parts.client, folder.inode, VACATED, ROOT) or b"[]"
        found = msgspec.json.decode(stored, type=list[_Vacated])
        return [one for one in found if one.time_ns > call.began_ns - GAP_NS]
    return []


async def note_vacated(call: Call, folder: Node, file: Node) -> None:
    """Remember that the principal has moved a file away from its name."""
    new = _Vacated(call.principal.account.uid, file.name, file.inode, call.began_ns)
    value = msgspec.json.encode([new, *await _vacated(call, folder)][:VACATED_KEPT])
    with ignoring(Code.ERRNO):  # the move is done
        await call.files(ROOT).perform(SetXattr(folder.inode, VACATED, value, 0, ROOT))


async def former_file(call: Call, folder: Node, name: bytes) -> Attributes | None:
    """Return the file that the principal has just moved away from a name, if he may write it."""
    for one in await _vacated(call, folder):
        if (one.uid, one.name) == (call.principal.account.uid, name):
            old = await reached(call.finder.by_id(one.inode))
            may_write = old and old.right_to(WRITE) and folder.replacer(old.attributes)
            return old.attributes if old and may_write else None
    return None


async def link_back(call: Call, folder: Node, name: bytes, old: Attributes) -> bool:
    """Give a former file its name again, so that the new one replaces it like any other."""
    with ignoring(errno.EEXIST, errno.EXDEV, errno.ENOENT, errno.EPERM):
        await call.files(ROOT).link(old.inode, folder.inode, name)
        return True
    return False


async def unlink_again(call: Call, folder: Node, name: bytes, old: Attributes) -> None:
    """Undo `link_back`, after the new file has failed to take the name."""
    with (files := call.files(ROOT)).clearing_up():
        now = await files.child(folder.inode, name)
        if now is not None and now.inode == old.inode and now.nlink > 1:
            await files.unlink(folder.inode, name)
            await files.commit()


def may_take_over(call: Call, new: Node, folder: Node, old: Attributes) -> bool:
    """Whether a file that is moved into a folder stands for a new version of `old`."""
    caller, found = folder.replacer(old), new.attributes
    is_new = found.btime_ns > call.began_ns - NEW_NS and found.inode != old.inode
    is_plain = stat.S_ISREG(found.mode) and stat.S_ISREG(old.mode) and found.nlink == 1
    is_his = any(one == caller and one.uid == found.uid for one in new.callers_for(READ | WRITE))
    return is_new and is_plain and is_his and found.quota == old.quota


async def take_over(call: Call, new: Node, folder: Node, old: Attributes) -> None:
    """Give a file what `old` has beside its bytes. Only if it `may_take_over`."""
    await take_after(call.files(folder.replacer(old) or ROOT), new.attributes, old)
    if old.storage_class != new.attributes.storage_class:
        await set_class(call.parts.client, new.inode, old.storage_class, ROOT)


async def drop_placeholder(call: Call, old: Node) -> None:
    """Purge the empty file that Finder and Explorer send first, so that it is no version.

    A file stays if it has had contents, or if shares need it to follow the name's history.
    """
    client, folder = call.parts.client, old.ancestry[-2].attributes.inode
    if not old.attributes.size_bytes and client.shared.sessions.level >= OFFICE:
        with ignoring(Code.ERRNO):  # the file is saved
            page: LostNames = await client.cluster_call(ListLost(folder, ROOT, old.name))
            earlier: LostNames = await client.cluster_call(ListLost(old.inode, ROOT, b""))
            lost = tuple(
                (one.name, one.id)
                for one in page.lost
                if one.inode == old.inode and not one.size_bytes and not earlier.lost
                if len(page.lost) == 1 or one.lost_ns < old.attributes.btime_ns + GAP_NS // 2
            )
            if lost:
                await client.cluster_call(PurgeLost(folder, lost, ROOT))
