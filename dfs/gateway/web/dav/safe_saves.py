"""Lets a file that a program saves in several requests stay the same file to its users.

Office programs PUT under another name and MOVE that over the old file. Some move the old file away
first, or delete it. `dfs.rules.namespace.saves` says which such sequences are saves. The new file
then takes over owner, permissions, attributes, identity and versions, but only if the mover has
made it and may write the old one. Otherwise he could rename a secret into a file of his own.

A folder's attribute `VACATED` has the names that files were last moved from or deleted at, as JSON.
"""

import errno
import stat
from contextlib import AsyncExitStack, suppress
from typing import NamedTuple

import msgspec

from dfs.client.classes import for_replacement, home_of, set_class
from dfs.errors import Code, ignoring
from dfs.files.inheritance import take_after
from dfs.files.user_files import CHANGE, attribute_of
from dfs.gateway.common.ancestors import Step
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import Call
from dfs.gateway.web.sharing.share_rights import reached
from dfs.gateway.web.sharing.shared_file_replacement import GAP_NS
from dfs.messages.common import ROOT, Attributes
from dfs.messages.identities import FileIdentity
from dfs.messages.operations import SetXattr
from dfs.messages.trash import BringBack, ListLost, LostNames, PurgeLost
from dfs.rules.namespace import saves
from dfs.rules.namespace.permissions import READ, WRITE
from dfs.rules.namespace.vacated import VACATED

VACATED_KEPT = 8
NEW_NS = saves.NEW_NS


class _Vacated(NamedTuple):
    uid: int
    name: bytes
    inode: int
    time_ns: int
    identity: FileIdentity | None = None  # of a deleted file, which a folder may not keep


async def _vacated(call: Call, folder: Node) -> list[_Vacated]:
    with suppress(msgspec.DecodeError):
        stored = await attribute_of(call.parts.client, folder.inode, VACATED, ROOT) or b"[]"
        found = msgspec.json.decode(stored, type=list[_Vacated])
        return [one for one in found if one.time_ns > call.began_ns - GAP_NS]
    return []


async def note_vacated(
    call: Call, folder: Node, file: Node, identity: FileIdentity | None = None
) -> None:
    """Remember that the principal has moved a file away from its name, or has deleted it."""
    new = _Vacated(call.principal.account.uid, file.name, file.inode, call.began_ns, identity)
    value = msgspec.json.encode([new, *await _vacated(call, folder)][:VACATED_KEPT])
    with ignoring(Code.ERRNO):  # the move is done
        await call.files(ROOT).perform(SetXattr(folder.inode, VACATED, value, 0, ROOT))


async def _vacated_by_principal(call: Call, folder: Node) -> list[_Vacated]:
    return [one for one in await _vacated(call, folder) if one.uid == call.principal.account.uid]


async def was_vacated(call: Call, folder: Node, name: bytes) -> bool:
    return any(one.name == name for one in await _vacated_by_principal(call, folder))


async def has_vacated(call: Call, folder: Node, file: Node) -> bool:
    return any(one.inode == file.inode for one in await _vacated_by_principal(call, folder))


async def former_file(call: Call, folder: Node, name: bytes) -> Attributes | None:
    """Return the file that the principal has just moved to a backup name, if he may write it."""
    for one in await _vacated_by_principal(call, folder):
        if one.name == name:
            old = await reached(call.finder.by_id(one.inode))
            if old is None or not saves.is_temporary(old.name):
                return None
            may_write = old.right_to(WRITE) and folder.replacer(old.attributes)
            return old.attributes if may_write else None
    return None


async def reinstate(
    call: Call, folder: Node, name: bytes, new: Node | None, undo: AsyncExitStack
) -> bool:
    """Put back the file that has just left a free name, so that its new version replaces it.

    `new` is that version, unless it is being uploaded. `undo` ends once it has the name.
    """
    vacated = [one for one in await _vacated_by_principal(call, folder) if one.name == name]
    if not vacated:
        return False
    identity = vacated[0].identity
    if identity is not None:
        return await _undelete(call, folder, vacated[0], identity, new, undo)
    old = await former_file(call, folder, name)
    if old is None or (new is not None and not await is_save(call, new, folder, Step(name, old))):
        return False
    if await link_back(call, folder, name, old):
        undo.push_async_callback(unlink_again, call, folder, name, old)
        return True
    # No link is possible if the file has another key than its folder.
    undo.push_async_callback(_hand_over, call, folder, Step(name, old), name)
    return False


async def _hand_over(call: Call, folder: Node, old: Step, name: bytes) -> bool:
    """Let the file that has got a name stand for `old`. Returns False if it is no save of that."""
    new = await call.finder.child(folder, name)
    if new is None or not await is_save(call, new, folder, old):
        return False
    identities = call.parts.share_rights.identities
    await take_over(call, new, folder, old.attributes)
    await identities.pass_to(
        await identities.held_by(old.attributes.inode), new.inode, folder.inode
    )
    await call.parts.client.commit()
    return True


async def _undelete(
    call: Call,
    folder: Node,
    deleted: _Vacated,
    identity: FileIdentity,
    new: Node | None,
    undo: AsyncExitStack,
) -> bool:
    client, name = call.parts.client, deleted.name
    page = await client.cluster_call(ListLost(folder.inode, ROOT, name), LostNames)
    lost = next((one for one in page.lost[-1:] if one.inode == deleted.inode), None)
    since_ns = identity.since_ns or (lost.born_ns if lost else 0)
    if new is not None and not await _is_new_version(call, new, name, since_ns):
        return False
    if lost is None:
        undo.push_async_callback(_identify_arrival, call, folder, deleted, identity)
        return False
    caller = folder.caller_for(CHANGE)
    with ignoring(Code.ERRNO):  # such as a full quota
        await client.cluster_call(
            BringBack(folder.inode, name, lost.id, folder.inode, name, caller, inode=lost.inode)
        )
        return True
    return False


async def _identify_arrival(
    call: Call, folder: Node, deleted: _Vacated, identity: FileIdentity
) -> None:
    """The folder has no trash, so only the identity is left of the deleted file."""
    identities = call.parts.share_rights.identities
    with call.files(ROOT).clearing_up():
        new = await call.finder.child(folder, deleted.name)
        if new is not None and await identities.holder_of(identity.number) in (0, deleted.inode):
            await identities.pass_to(identity, new.inode, folder.inode)


async def before_deletion(call: Call, folder: Node, old: Node) -> None:
    """Deleting a file is the last step of one kind of save, and the first of another."""
    if old.is_folder or saves.is_temporary(old.name) or folder.replacer(old.attributes) is None:
        return
    for moved in await _vacated_by_principal(call, folder):
        is_backup = moved.inode == old.inode and saves.may_be_backup(old.name, moved.name)
        if is_backup and await _hand_over(call, folder, old.ancestry[-1], moved.name):
            return
    identity = await call.parts.share_rights.identities.held_by(old.inode)
    await note_vacated(call, folder, old, identity)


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
    """Whether the principal may let a file of his own stand for `old`."""
    caller, found = folder.replacer(old), new.attributes
    is_plain = stat.S_ISREG(found.mode) and stat.S_ISREG(old.mode) and found.nlink == 1
    is_his = any(one == caller and one.uid == found.uid for one in new.callers_for(READ | WRITE))
    return found.inode != old.inode and is_plain and is_his and found.quota == old.quota


async def is_save(call: Call, new: Node, folder: Node, old: Step) -> bool:
    """Whether a file that is moved into a folder is a new version of the one that it replaces."""
    if not may_take_over(call, new, folder, old.attributes):
        return False
    identity = await call.parts.share_rights.identities.held_by(old.attributes.inode)
    return await _is_new_version(call, new, old.name, identity.since_ns or old.attributes.btime_ns)


async def _is_new_version(call: Call, new: Node, document: bytes, since_ns: int) -> bool:
    if (await call.parts.share_rights.identities.held_by(new.inode)).number:
        return False
    born_ns, now_ns = new.attributes.btime_ns, call.parts.client.now_ns()
    return saves.is_new_version(
        new.name, document, born_ns=born_ns, since_ns=since_ns, now_ns=now_ns
    )


async def pass_identity(
    call: Call, new: Node, folder: Node, old: Step, undo: AsyncExitStack
) -> bool:
    """If moving `new` over `old` is a save, give it that identity now, and return True.

    So the file's shares work at every moment. An exception in `undo` gives the identity back.
    """
    if not await is_save(call, new, folder, old):
        return False
    identities = call.parts.share_rights.identities
    identity = await identities.held_by(old.attributes.inode)

    async def give_back(_kind: object, error: object, _trace: object) -> None:
        if error is not None:
            with call.files(ROOT).clearing_up():
                await identities.pass_to(identity, identity.holder, identity.directory)

    undo.push_async_exit(give_back)
    await identities.pass_to(identity, new.inode, new.directory)
    return True


async def take_over(call: Call, new: Node, folder: Node, old: Attributes) -> None:
    """Give a file what `old` has beside its bytes. Only if it `may_take_over`."""
    await take_after(call.files(folder.replacer(old) or ROOT), new.attributes, old)
    storage_class = await for_replacement(call.parts.client, old)
    may_return = await home_of(call.parts.client, new.attributes) is not None  # and so lose a key
    if storage_class != new.attributes.storage_class or may_return:
        await set_class(call.parts.client, new.inode, storage_class, ROOT)


async def drop_placeholder(call: Call, old: Node) -> None:
    """Purge the empty file that Finder and Explorer send first, so that it is no version.

    A file stays if it has had contents, or if shares need it to follow the name's history.
    """
    client, folder = call.parts.client, old.ancestry[-2].attributes.inode
    if not old.attributes.size_bytes:
        with ignoring(Code.ERRNO):  # the file is saved
            page = await client.cluster_call(ListLost(folder, ROOT, old.name), LostNames)
            earlier = await client.cluster_call(ListLost(old.inode, ROOT, b""), LostNames)
            lost = tuple(
                (one.name, one.id)
                for one in page.lost
                if one.inode == old.inode and not one.size_bytes and not earlier.lost
                if len(page.lost) == 1 or one.lost_ns < old.attributes.btime_ns + GAP_NS // 2
            )
            if lost:
                await client.cluster_call(PurgeLost(folder, lost, ROOT))
