"""Carries out a batch of a sync client's changes, and commits them together.

Every change is conditional: it replaces or removes only the version that the client names, takes
only a name that is free, and removes only an empty folder. A file gets its name only if its bytes
have the client's sum.
"""

import errno
import hashlib
import stat
from itertools import groupby

import trio
from msgspec.structs import replace

from dfs.client import services
from dfs.errors import Failure, ignoring, os_failure
from dfs.files.replacing import PRIVATE, FinalName, NewFile
from dfs.files.user_files import CHANGE, attribute_of, stamp_of
from dfs.gateway.common.ancestors import Step
from dfs.gateway.common.rights import Node, check_name
from dfs.gateway.web.api import uploads
from dfs.gateway.web.api.files import mover
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.conditions import SaveOptions
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.jobs.job_steps import item_of, must_have_no_volume
from dfs.gateway.web.saving import MODE, Destination
from dfs.gateway.web.sharing import team_moves
from dfs.gateway.web.sync import crossings, originals
from dfs.gateway.web.sync.contents import outline_of
from dfs.gateway.web.sync.copy_moves import move_by_copy
from dfs.gateway.web.sync.scope import Scope, answer, body_of, described, refusal_of
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import (
    CreateSmallFile,
    Keep,
    RemoveDirectory,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import MakeFolder, Move, Remove, Result, Save, Touch
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import acls
from dfs.rules.namespace.contents import FIRST_CONTENTS_VERSION
from dfs.rules.namespace.copies import for_another_group
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import in_group, owns
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of

CHANGES_PER_YIELD = 32  # other requests wait some milliseconds, and the masters get fewer commits


async def batch(call: Call) -> Response:
    wanted = await body_of(call, messages.Batch)
    scope, results, made = await Scope.of(call, wanted.top), [], list[int]()
    async with scope.stamped(wanted.stamp) as stamp:
        await stamp.cover(change.folder for change in wanted.changes)
        await stamp.cover(one.new_folder for one in wanted.changes if isinstance(one, Move))
        for kind, changes in groupby(wanted.changes, type):
            some = list[Result]()
            for change in changes:
                if not len(some) % CHANGES_PER_YIELD:
                    await trio.lowlevel.checkpoint()
                    await scope.confirm()
                some.append(await _result(scope, change))
            results += some
            if kind is MakeFolder:
                made += [one.node.id for one in some if one.node]
                await stamp.note_made(made)
    return answer(results)


async def _result(scope: Scope, change: messages.Change) -> Result:
    try:
        if isinstance(change, Move) and change.may_copy:
            with ignoring(errno.EXDEV):
                return Result(await _move(scope, change))
            return await move_by_copy(scope, change)
        return Result(await _carry_out(scope, change))
    except (Failure, WebError) as error:
        refusal = refusal_of(error)
        return Result(None, refusal.code, f"{refusal.message} {refusal.help}")


async def _carry_out(scope: Scope, change: messages.Change) -> messages.Node | None:
    match change:
        case Save():
            return await _save(scope, change)
        case Touch():
            return await _touch(scope, change)
        case Move():
            return await _move(scope, change)
        case MakeFolder() if change.renews:
            return await _renew_folder(scope, change)
        case MakeFolder():
            return await _make_folder(scope, change)
        case Remove():
            await _remove(scope, change)
            return None


def _entry(scope: Scope, folder: Node, name: bytes, attributes: Attributes) -> messages.Node:
    scope.call.note(str(attributes.inode), name)
    scope.call.parts.ancestries.remember(attributes.inode, folder.inode, name)
    return described(Node((*folder.ancestry, Step(name, attributes)), folder.rights))


async def _save(scope: Scope, save: Save) -> messages.Node:
    call, folder = scope.call, await scope.folder(save.folder)
    to = Destination.of(call, folder, SaveOptions(save.name))
    if not save.upload:
        _must_match(hashlib.sha256(save.data).digest(), save.sum)
    encrypted_class = await originals.encrypted_class(scope, save)
    is_plain = _is_new_and_plain(save) and not (encrypted_class or save.revives)
    is_plain = is_plain and not key_of(folder.attributes.storage_class)
    if is_plain and services.stores_small_files(call.parts.client, save.folder):
        await to.require_free(FinalName(save.name, None))
        return _entry(scope, folder, save.name, await _create_small(to, save))
    written: list[Attributes] = []

    async def place() -> FinalName:
        old = await to.files.child(folder.inode, save.name)
        if (stamp_of(old) if old else None) != save.replaces:
            raise os_failure(errno.ESTALE)
        final = FinalName(save.name, old, True, to.replacer(old) if old else None)
        await to.require_free(final)
        return final

    async def adjust(place: FinalName) -> None:
        inode = new.attributes.inode
        if place.old is None and save.permissions is not None:
            await _restrict(scope, inode, to.files.caller, save.permissions)
        mode = _with_bit((await to.files.attributes(inode)).mode, save.is_executable)
        await to.files.perform(SetAttributes(inode, ROOT, mode=mode, mtime_ns=save.mtime_ns))
        # Before the rename: what a mount writes afterwards must not count as the client's version.
        written[:] = [await to.files.attributes(inode)]

    old, mode = (await place()).old, MODE if save.permissions is None else PRIVATE
    if save.upload:
        new = await _uploaded(call, to, save, mode)
        await new.publish(place, adjust)
        await call.parts.uploads.purge(save.upload)
    else:
        async with await to.begin_replacing(old, to.leftovers.temporary_name, mode=mode) as new:
            await new.protect_as(encrypted_class)
            await new.file.write(0, save.data)
            await new.finish()
            await new.publish(place, adjust)
    await originals.revive(scope, save, written[0].inode)
    return _entry(scope, folder, save.name, written[0])


def _is_new_and_plain(save: Save) -> bool:
    """Whether one operation can make the file. That takes the masters a third of the time."""
    needs_more = save.replaces or save.upload or save.permissions or save.is_executable
    return not needs_more and 0 < len(save.data) <= CONTENTS_MAX_BYTES


async def _create_small(to: Destination, save: Save) -> Attributes:
    files, folder = to.files, to.folder.inode
    data, caller = save.data, await files.acting(folder, CHANGE)
    with ignoring(errno.EEXIST):
        made = await files.perform(
            CreateSmallFile(
                parent=folder,
                name=save.name,
                mode=MODE,
                data=data,
                checksum=checksum(data),
                caller=caller,
                umask=files.umask,
                mtime_ns=save.mtime_ns,
            )
        )
        assert isinstance(made, Attributes)
        # A mount may have written since, which must not count as the client's version.
        size_bytes, version = len(save.data), FIRST_CONTENTS_VERSION
        return replace(made, data_version=version, size_bytes=size_bytes, mtime_ns=save.mtime_ns)
    raise os_failure(errno.ESTALE)


async def _uploaded(call: Call, to: Destination, save: Save, mode: int) -> NewFile:
    upload, _, _ = await uploads.find(call, save.upload)
    is_there = upload.folder == save.folder and await call.parts.uploads.has_file(upload)
    if upload.state != "sealed" or not is_there:
        raise uploads.unknown()
    found = (await outline_of(call, upload)).sum
    if not found:  # another gateway has sealed it
        raise WebError(409, "not_yet", "The upload is being verified.", "Try again.")
    _must_match(found, save.sum)
    attributes = await to.files.attributes(upload.inode)
    return NewFile(to.files, upload.folder, upload.hidden, attributes, mode)


def _must_match(found: bytes, wanted: bytes) -> None:
    if found != wanted:
        raise WebError(400, "hash", "The file has another SHA-256.", "Send it again.")


def _with_bit(mode: int, is_executable: bool | None) -> int | None:
    """Return the mode with which those who may read may also execute, or nobody. None: it stays."""
    if is_executable is None or is_executable == bool(mode & stat.S_IXUSR):
        return None
    mode = stat.S_IMODE(mode) & ~(stat.S_ISUID | stat.S_ISGID)
    return mode | stat.S_IXUSR | (mode & 0o444) >> 2 if is_executable else mode & ~0o111


async def _restrict(
    scope: Scope, inode: int, caller: Credentials, permissions: messages.Permissions
) -> None:
    """Give a new file or folder the permissions of its original, as far as its owner could."""
    (mode, gid), new = permissions, await scope.root.attributes(inode)
    if caller.actor not in (None, caller.uid):  # a share's receiver gives nobody more than usual
        mode &= 0o700 if new.acl else ~0o022
    if gid != new.gid and not (in_group(caller, gid) and caller.actor in (None, caller.uid)):
        mode, gid = for_another_group(mode), new.gid
    if new.acl:  # from the folder's default
        await scope.root.perform(SetXattr(inode, acls.ACCESS, b"", 0, ROOT))
    mode |= 0o700 | new.mode & stat.S_ISGID if stat.S_ISDIR(new.mode) else stat.S_IRUSR
    await scope.root.perform(SetAttributes(inode, ROOT, gid=gid))
    await scope.root.perform(SetAttributes(inode, ROOT, mode=mode))


async def open_up(call: Call) -> Response:
    """A share's receiver acts as the owner, but must not open what that one has closed."""
    wanted = await body_of(call, messages.Open)
    scope = await Scope.of(call, wanted.top)
    folder = await scope.folder(wanted.file.folder)
    node = await scope.child(folder.inode, wanted.file.name)
    found, caller = node.attributes, folder.caller_for(CHANGE)
    if node.inode != wanted.file.version[0] or found.mode & 0o077 or found.acl:
        raise os_failure(errno.ESTALE)
    if caller.actor not in (None, caller.uid) or not owns(found, caller):
        raise os_failure(errno.EPERM)
    most = (0o777 if found.mode & stat.S_IXUSR else 0o666) & (0o777 if wanted.for_others else 0o770)
    default = await attribute_of(call.parts.client, folder.inode, acls.DEFAULT, ROOT)
    files = call.files(caller)
    acl, mode = acls.inherited(default, most) if default else (b"", most & ~files.umask)
    if not folder.attributes.mode & stat.S_ISGID:
        await files.perform(SetAttributes(node.inode, caller, gid=caller.gid))
    if acl:
        await files.perform(SetXattr(node.inode, acls.ACCESS, acl, 0, caller))
    await files.perform(SetAttributes(node.inode, caller, mode=mode | found.mode & stat.S_ISGID))
    await files.commit()
    return answer(None)


async def _touch(scope: Scope, touch: Touch) -> messages.Node:
    node = await scope.file(messages.File(touch.folder, touch.name, touch.version))
    found, mode = node.attributes, _with_bit(node.attributes.mode, touch.is_executable)
    for right in node.rights:
        if right.may_change and owns(found, right.caller):
            operation = SetAttributes(node.inode, right.caller, mode=mode, mtime_ns=touch.mtime_ns)
            await scope.root.perform(operation)
            found = await scope.root.attributes(node.inode)
            break
    if stamp_of(found) != touch.version:
        raise os_failure(errno.ESTALE)
    return _entry(scope, await scope.folder(touch.folder), touch.name, found)


async def _move(scope: Scope, move: Move) -> messages.Node:
    check_name(move.new_name)
    source, target = await scope.folder(move.folder), await scope.folder(move.new_folder)
    files, node = scope.call.files(mover(source, target)), await scope.child(move.folder, move.name)
    if node.inode != move.id:
        raise os_failure(errno.ESTALE)
    await scope.call.require_removable(node)
    await scope.call.require_free(target, move.new_name, comes_or_goes=True)
    await files.rename(move.folder, move.name, move.new_folder, move.new_name, exclusive=True)
    moved = await files.child(move.new_folder, move.new_name)
    if moved is not None and moved.inode != move.id:  # a rename cannot name its source's inode
        with ignoring(errno.EEXIST, errno.ENOENT):
            await files.rename(target.inode, move.new_name, move.folder, move.name, exclusive=True)
        raise os_failure(errno.ESTALE)
    await team_moves.adopt(scope.call, source, target, move.new_name, spares_private=True)
    return _entry(scope, target, move.new_name, node.attributes)


async def _make_folder(scope: Scope, make: MakeFolder) -> messages.Node:
    check_name(make.name)
    folder = await scope.folder(make.folder)
    files = scope.call.files(folder.caller_for(CHANGE))
    await scope.call.require_free(folder, make.name, comes_or_goes=True)
    made = await files.make_directory(folder.inode, make.name, 0o700 if make.permissions else 0o777)
    if make.permissions is not None:
        await _restrict(scope, made.inode, files.caller, make.permissions)
    return _entry(scope, folder, make.name, await files.attributes(made.inode))


async def _renew_folder(scope: Scope, make: MakeFolder) -> messages.Node:
    """End what a removal would end. So it needs the right to remove the folder and its files."""
    parts, node = scope.call.parts, await scope.child(make.folder, make.name)
    if node.inode != make.renews or not node.is_folder:
        raise os_failure(errno.ESTALE)
    node.remover()
    node.caller_for(CHANGE)
    identities = parts.share_rights.identities
    identity = (await identities.held_by(node.inode)).number
    if identity:
        async for share in parts.shares.each():
            if share.identity == identity if share.identity else share.inode == node.inode:
                await parts.shares.remove(share)
                scope.call.record("unshare", node, "a device has replaced the folder")
        await parts.uploads.purge_forbidden()
        if thread := await parts.comments.thread_of(node):
            await parts.comments.threads.remove(thread)
    return described(node)


async def _remove(scope: Scope, remove: Remove) -> None:
    node = await scope.child(remove.folder, remove.name)
    keep = int(Keep.WITH_DIRECTORY if remove.with_folder else Keep.IN_RUN)
    remover = node.remover()
    if node.inode != remove.version[0]:
        raise os_failure(errno.ESTALE)
    await scope.call.require_removable(node)
    xattrs = await crossings.xattrs_of(scope, node) if remove.moved_to else {}
    if node.is_folder:
        must_have_no_volume([item_of(node)])
        await _clear_hidden(scope, node.inode)
        expects = node.inode, (await scope.root.attributes(node.inode)).ctime_ns
        await scope.root.perform(
            RemoveDirectory(remove.folder, remove.name, remover, expects, keep)
        )
    else:
        await scope.root.perform(Unlink(remove.folder, remove.name, remover, remove.version, keep))
    if remove.moved_to is not None:
        await crossings.follow(scope, node, remove.moved_to, xattrs)


async def _clear_hidden(scope: Scope, folder: int) -> None:
    """Remove leftovers, and the uploads of the person's devices if nothing else is in the folder.

    A device may never have heard the id of its upload. One that still wants it begins again.
    """
    store, is_hidden = scope.call.parts.uploads, False
    await store.leftovers.sweep(folder)
    async for entry in scope.root.listed(folder):
        if not (is_hidden := entry.name.startswith(HIDDEN)):
            break
    if is_hidden:
        own = f"{scope.call.principal.account.uid}-"
        async for id, upload in store.in_shard(shard_of(folder)).open.each(own):
            if upload.folder == folder and upload.is_of_device:
                await store.purge(id)


ROUTES = (
    Route("POST", f"{API}/sync/batch", batch, "Sync: many changes", bytes, bytes),
    Route("POST", f"{API}/sync/open", open_up, "Sync: the usual permissions", bytes, bytes),
)
