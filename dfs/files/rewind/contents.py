"""Gives one inode the state that a snapshot has of it. Nothing is committed here.

A copy is made under a temporary name, and shares the snapshot's chunks. If it replaces a file, it
keeps that one's owner and permissions, as after any save. Otherwise it gets those of the snapshot,
like a file from the trash. The mtime is set last, so a repeated rewind sees what is unfinished.
"""

import errno
import stat
from collections.abc import Sequence

from msgspec.structs import replace

from dfs.client import OpenFile
from dfs.client.classes import keep_home, set_class
from dfs.errors import os_failure
from dfs.files.content import transfer
from dfs.files.emptying import empty_for_copy
from dfs.files.encrypted import RECORD, record_if_encrypted
from dfs.files.from_snapshot import Records
from dfs.files.inheritance import give_attribute
from dfs.files.leftovers import Leftovers
from dfs.files.metadata import apply_metadata, read_metadata
from dfs.files.replacing import PRIVATE, FinalName, NewFile
from dfs.files.rewind.batches import compare
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.nodes import restored_mode
from dfs.files.user_files import Files, attribute_of, stamp_of
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import MARKS, Policy
from dfs.rules.namespace.permissions import owns
from dfs.rules.namespace.rewinding import is_peoples_xattr, is_systems_xattr
from dfs.rules.namespace.snapshot_inodes import present_of
from dfs.rules.namespace.storage_classes import key_of, when_restored

_PERMISSIONS = Policy(tuple(acls.NAMES), permissions=True, set_id=True)


class Restorer:
    def __init__(self, folder: Folder, leftovers: Leftovers, records: Records) -> None:
        files = folder.files
        self._files, self._client = files, files.client
        self._leftovers, self._records = leftovers, records
        self.has_root = folder.has_root
        # The audit trail names the actor, which a credential may not claim.
        actor = files.caller.actor or files.caller.uid if files.client.rights is None else None
        self._root = files.as_user(replace(ROOT, actor=actor)) if self.has_root else files
        self.root_caller = self._root.caller

    async def copy(
        self,
        frozen: Attributes,
        directory: int,
        name: bytes,
        old: Attributes | None,
        system_xattrs: Sequence[bytes] = (),
    ) -> int:
        """Put a copy at that name, over `old`. Returns its inode. Raises ESTALE and EEXIST (R2).

        It takes `system_xattrs` from the snapshot, and the others from `old`.
        """
        if self.has_root and (old is None or not stat.S_ISREG(old.mode)):
            names = await self._client.list_xattrs(frozen.inode, ROOT)
            system_xattrs = list(filter(is_systems_xattr, names))
        if stat.S_ISREG(frozen.mode):
            place = FinalName(name, old, is_exact=True)
            return await self._copy_file(frozen, directory, place, system_xattrs)
        async with self._leftovers.tree(directory) as temporary:
            new = await self._files.perform(await self._creation(frozen, directory, temporary))
            assert isinstance(new, Attributes)
            await self.attributes(frozen, new.inode, system_xattrs)
            await self._permissions(self._root, frozen, new.inode)
            storage_class = when_restored(frozen.storage_class, new.storage_class)
            await NewFile(self._files, directory, temporary, new, 0).take_class(storage_class)
            await self._must_not_be_erased(frozen)
            await self._publish(directory, temporary, name, old)
        return new.inode

    async def link(self, inode: int, directory: int, name: bytes, old: Attributes | None) -> None:
        if old is None:
            await self._files.link(inode, directory, name)
            return
        async with self._leftovers.tree(directory) as temporary:
            await self._files.link(inode, directory, temporary)
            await self._publish(directory, temporary, name, old)

    async def _publish(self, at: int, hidden: bytes, name: bytes, old: Attributes | None) -> None:
        expects = None if old is None else stamp_of(old)
        await self._files.rename(at, hidden, at, name, expects=expects, exclusive=old is None)

    async def _creation(self, frozen: Attributes, directory: int, name: bytes) -> ops.Operation:
        caller = self._files.caller
        if stat.S_ISDIR(frozen.mode):
            return ops.MakeDirectory(directory, name, stat.S_IRWXU, caller)
        if stat.S_ISLNK(frozen.mode):
            target = await (await self._client.client_of(directory)).stored_link(frozen.inode)
            return ops.MakeSymlink(directory, name, target, caller)
        return ops.MakeNode(directory, name, stat.S_IFMT(frozen.mode), frozen.rdev, caller)

    async def _copy_file(
        self, frozen: Attributes, directory: int, place: FinalName, system_xattrs: Sequence[bytes]
    ) -> int:
        namer, old = self._leftovers.temporary_name, place.old
        async with await NewFile.begin(self._files, directory, PRIVATE, namer=namer) as new:
            # Chunks are shared only under the same key.
            own = when_restored(frozen.storage_class, new.attributes.storage_class)
            loses_key = old is not None and key_of(own) > 0 and not key_of(old.storage_class)
            await new.take_class(own if old is None or loses_key else old.storage_class)
            await keep_home(self._client, old or frozen, new.attributes)
            await self._fill(frozen, new.file)
            inode = (await new.finish()).inode
            if old is None or not stat.S_ISREG(old.mode):
                await self._permissions(self._root, frozen, inode)
            elif not await new.inherit(place, with_class=not loses_key):
                raise os_failure(errno.ESTALE)
            elif old.mode & (stat.S_ISUID | stat.S_ISGID):  # an old program may have known holes
                await self._root.perform(ops.SetAttributes(inode, ROOT, mode=old.mode & 0o1777))
            await self.attributes(frozen, inode, system_xattrs, replaces=old)
            await self._must_not_be_erased(frozen)
            await self._publish(directory, new.temporary, place.name, old)
        return inode

    async def rewrite(
        self, frozen: Attributes, old: Attributes, system_xattrs: Sequence[bytes]
    ) -> None:
        """Give a file the contents in place. The truncation leaves its own in the trash."""
        files = self._files
        await self._must_not_be_erased(frozen)
        file = await self._client.open_file(old.inode, files.caller, write=True)
        try:
            if stamp_of(file.attributes) != stamp_of(old) or file.attributes.nlink > old.nlink:
                raise os_failure(errno.ESTALE)
            is_replacement = old.inode != present_of(frozen.inode)
            if is_replacement and key_of(frozen.storage_class) and not key_of(old.storage_class):
                await set_class(self._client, old.inode, frozen.storage_class, ROOT)
            await empty_for_copy(files, old.inode, source=frozen)
            await self._fill(frozen, file)
            await files.finish(file)
        finally:
            await files.discard(0, b"", file)
        await self.attributes(frozen, old.inode, system_xattrs)

    async def _fill(self, frozen: Attributes, target: OpenFile) -> None:
        source = await self._client.open_file(frozen.inode, self._files.caller, write=False)
        try:
            await transfer(source, target, 0, frozen.size_bytes)
        finally:
            await self._files.discard(0, b"", source)

    async def _must_not_be_erased(self, frozen: Attributes) -> None:
        """R6, for an erasure that has begun since the plan was made."""
        (found,) = await compare(self._client, [(frozen.inode, 0)])
        if found.is_erased:
            raise os_failure(errno.ENOENT)

    async def permissions(self, frozen: Attributes, inode: int) -> None:
        """Restore mode, ACLs and group as the user; only root restores the owner."""
        await self._permissions(self._files, frozen, inode)

    async def close(self, file: Attributes, *, with_owner: bool) -> None:
        """Shut out all but the owner. Root can shut out that one, too."""
        caller, mode = self._files.caller, stat.S_IMODE(file.mode) & ~(stat.S_IRWXG | stat.S_IRWXO)
        uid = 0 if with_owner and caller.uid == 0 else None
        await self._files.perform(ops.SetAttributes(file.inode, caller, mode=mode, uid=uid))

    async def _permissions(self, files: Files, frozen: Attributes, inode: int) -> None:
        now = await files.attributes(inode)
        wanted = (await read_metadata(self._root, frozen, _PERMISSIONS))._replace(
            mode=restored_mode(frozen, now), atime_ns=now.atime_ns, mtime_ns=now.mtime_ns
        )
        await apply_metadata(files, inode, wanted, _PERMISSIONS)

    async def attributes(
        self,
        frozen: Attributes,
        inode: int,
        system_xattrs: Sequence[bytes],
        *,
        replaces: Attributes | None = None,
    ) -> None:
        """Restore the extended attributes, S3's record and the mtime. Marks are only added."""
        client, root = self._client, self._root
        wanted = await client.list_xattrs(frozen.inode, ROOT)
        present = await client.list_xattrs(inode, ROOT)
        for name in present:
            if (is_peoples_xattr(name) or name in system_xattrs) and name not in wanted:
                await root.perform(ops.RemoveXattr(inode, name, root.caller))
        for name in wanted:
            if is_peoples_xattr(name) or name in MARKS or name in system_xattrs:
                value = await client.get_xattr(frozen.inode, name, ROOT)
                await give_attribute(root, inode, name, value)
        now = await client.attributes(inode)
        if RECORD in wanted or (RECORD in present and stat.S_ISREG(now.mode)):
            await self._restore_record(frozen, now, replaces or now)
        if owns(now, root.caller):
            await root.perform(ops.SetAttributes(inode, root.caller, mtime_ns=frozen.mtime_ns))

    async def _restore_record(self, frozen: Attributes, now: Attributes, old: Attributes) -> None:
        client = self._client
        if client.rights is not None and not await record_if_encrypted(self._files, frozen, None):
            return  # a credential writes no records, and only ciphertext cannot do without one
        record = self._records(
            await attribute_of(client, frozen.inode, RECORD, ROOT) or b"",
            replace(frozen, inode=present_of(frozen.inode)),
            await attribute_of(client, old.inode, RECORD, ROOT) or b"",
            replace(now, mtime_ns=frozen.mtime_ns),
        )
        await self._root.perform(ops.SetXattr(now.inode, RECORD, record, 0, self._root.caller))
