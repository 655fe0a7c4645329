"""Volumes and their snapshots as directories of the cluster. The id of each is its path.

    ROOT/NAME                  a volume
    ROOT/.csi/snapshots/NAME   a snapshot: a copy that shares the volume's chunks
    ROOT/.csi/making/KEY-TOKEN one of these, until it is complete

Each has a `Record` as JSON in the attribute `trusted.dfs.volume`, which pods cannot see. Nothing
without one is ever deleted. A copy of a volume is made from a snapshot of the cluster, `csi-KEY`,
which is removed again. So it shows one moment, and keeps no other volume's data.
"""

from __future__ import annotations

import errno
import hashlib
import posixpath
import re
import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass
from fractions import Fraction
from typing import NamedTuple

import msgspec

from dfs.admin import quota_trees
from dfs.client import Client, classes, snapshots
from dfs.client.tree import Tree
from dfs.errors import ignoring
from dfs.files.trees import Item, remove_whole
from dfs.files.user_files import HIDDEN, Files, attribute_of, listed
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Keep, Rename, RenameFlags, SetAttributes, SetXattr
from dfs.messages.snapshots import Snapshot
from dfs.namespace.records import ID_END
from dfs.namespace.snapshot_inodes import in_slot, slot_of
from dfs.namespace.storage_classes import when_restored
from fuse.csi.calls import RefusedError, invalid
from fuse.csi.copies import copy_tree

RECORD, OWN, ID_MAX = b"trusted.dfs.volume", ".csi", 128
NUMBER_ENDS = {"mode": 0o10000, "uid": ID_END, "gid": ID_END, "files": 10**15}  # by parameter


class Record(msgspec.Struct, frozen=True):
    """How it was asked for. `source` is an id. A snapshot has a time, and its volume's size."""

    parameters: dict[str, str] = {}
    source: str = ""
    time_ns: int = 0
    size_bytes: int = 0
    format: str = "dfs-volume 1"


class Found(NamedTuple):
    id: str
    attributes: Attributes
    record: Record | None


@dataclass(frozen=True)
class Settings:
    """What the parameters of a StorageClass say. None: as the source has it, or the default."""

    storage_class: str = ""
    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    files: int | None = None

    @classmethod
    def of(cls, parameters: dict[str, str]) -> Settings:
        numbers = {}
        for name, value in parameters.items():
            if name in NUMBER_ENDS:
                numbers[name] = _number(name, value)
            elif name != "storageClass":
                known = ", ".join(NUMBER_ENDS)
                raise invalid(f"there is no parameter {name!r}: use storageClass, {known}")
        return cls(parameters.get("storageClass", ""), **numbers)


def _number(name: str, text: str) -> int:
    """Templates write large numbers with an exponent."""
    if name == "mode":
        if re.fullmatch(r"(0o?)?[0-7]{3,4}", text):
            return int(text, 8)
        raise invalid(f'the parameter mode is {text!r}: give an octal number such as "0770"')
    if re.fullmatch(r"\d{1,15}(\.\d{1,15})?(e\+?\d\d?)?", text, re.ASCII):
        number = Fraction(text)
        if number.denominator == 1 and number < NUMBER_ENDS[name]:
            return int(number)
    raise invalid(f"the parameter {name} is {text!r}: give a number below {NUMBER_ENDS[name]}")


def id_in(folder: str, name: str) -> str:
    """A name that is no short and plain one is replaced by its hash."""
    is_plain = re.fullmatch(r"[A-Za-z0-9][\w.-]*", name, re.ASCII)
    return f"{folder}/{name if is_plain and len(folder + name) < ID_MAX else _key(name)}"


def snapshots_in(root: str) -> str:
    return f"{root}/{OWN}/snapshots"


def _key(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


class Volumes:
    """The volumes below `root`, through one client. Also a `dfs.admin.operator.Operator`."""

    def __init__(self, client: Client, root: str) -> None:
        self.client, self.tree, self.caller = client, Tree(client, ROOT), ROOT
        self._files = Files(client.shared.env, client, ROOT, 0, keep=Keep.ALONE)
        self._root, self._making = root, f"{root}/{OWN}/making"

    async def find(self, id: str) -> Found | None:
        """Return the directory with that path. The root and hidden names are no volumes."""
        names = id.encode().split(b"/")
        if names[0] or any(n in (b"", b".", b"..") or n.startswith(HIDDEN) for n in names[1:]):
            return None
        found: Attributes | None = await self.client.attributes(self.client.root_inode)
        with ignoring(errno.ENAMETOOLONG, errno.EINVAL):
            for name in names[1:]:  # no symlink is followed: a pod may have made it
                found = await self._files.child(found.inode, name) if found else None
                found = found if found and stat.S_ISDIR(found.mode) else None
            return await self._found(id, found) if found and names[1:] else None
        return None

    async def _found(self, id: str, directory: Attributes) -> Found:
        stored = await attribute_of(self.client, directory.inode, RECORD, ROOT)
        return Found(id, directory, msgspec.json.decode(stored, type=Record) if stored else None)

    async def by_handle(self, id: str) -> Found | None:
        """Like `find`. After the path, a handle may have a slash, and `#` with any name."""
        path = re.sub(r"/?(#[^/#]*)?\Z", "", id, count=1)
        return await self.find(id) or await self.find(path)

    async def get(self, id: str, *, only_reads: bool = True) -> Found:
        if (found := await self.by_handle(id)) is None:
            text = f"there is no directory {id!r} in dfs: a handle is an absolute path"
            raise RefusedError("NOT_FOUND", text)
        if not only_reads and found.record is not None and found.record.time_ns:
            raise invalid(f"{id} is a snapshot, which cannot change: make a volume from it")
        return found

    async def listed(self, folder: str, after: str) -> AsyncIterator[Found]:
        if (above := await self.find(folder)) is not None:
            async for entry in listed(self.client, above.attributes.inode, after.encode()):
                id = f"{folder}/{entry.name.decode(errors='replace')}"
                if (found := await self._found(id, entry.attributes)).record:
                    yield found

    async def capacity(self, volume: Found) -> int:
        """0: it has no limit."""
        quota = await quota_trees.quota_of(self, volume.attributes.inode)
        return quota.bytes_max if quota else 0

    async def set_capacity(self, id: str, size_bytes: int, files: int | None = None) -> None:
        await quota_trees.set_quota(self, id.encode(), size_bytes, files)
        await self._files.commit()

    # -- making and deleting

    async def cut(self, id: str) -> Snapshot:
        """Return the snapshot of the cluster from which `id` is made, which may be a new one."""
        if found := await self.cut_before(id):
            return found
        taken = (await snapshots.create(self.client, f"csi-{_key(id)}".encode())).snapshot
        assert taken is not None
        return taken

    async def cut_before(self, id: str) -> Snapshot | None:
        with ignoring(errno.ENOENT):
            return snapshots.named(await snapshots.listed(self.client), f"csi-{_key(id)}".encode())
        return None

    async def as_of(self, cut: Snapshot, volume: Found) -> Attributes:
        return await self.client.attributes(in_slot(slot_of(cut.root), volume.attributes.inode))

    async def make(
        self,
        id: str,
        record: Record,
        settings: Settings,
        size_bytes: int = 0,
        source: Attributes | None = None,
    ) -> None:
        """Make a directory that appears whole. What an earlier attempt has left goes first."""
        number = await self._class_number(settings.storage_class)
        files, key = self._files, self._attempt(id)
        await self._remove_attempts(id)
        above, folder = await self._folder(self._making), await self._folder(posixpath.dirname(id))
        await self._match_class(above, folder)
        made = await files.make_directory(above, key.encode(), 0o777)
        inode = made.inode
        if number is None and source is not None:
            number = when_restored(source.storage_class, made.storage_class)
        if number is not None and number != made.storage_class:
            await classes.set_class(self.client, inode, number, ROOT)
        if size_bytes or settings.files:
            await self.set_capacity(f"{self._making}/{key}", size_bytes, settings.files)
        if source is not None:
            await copy_tree(files, source, inode)
        await files.perform(SetAttributes(inode, ROOT, settings.mode, settings.uid, settings.gid))
        await files.perform(SetXattr(inode, RECORD, msgspec.json.encode(record), 0, ROOT))
        name = posixpath.basename(id).encode()
        await files.perform(Rename(above, key.encode(), folder, name, RenameFlags.NOREPLACE, ROOT))
        await files.commit()

    async def _match_class(self, *folders: int) -> None:
        """Give the driver's folders the class that the root has now, for new volumes."""
        number = (await self.get(self._root)).attributes.storage_class
        for folder in folders:
            if (await self.client.attributes(folder)).storage_class != number:
                await classes.set_class(self.client, folder, number, ROOT)

    async def _class_number(self, name: str) -> int | None:
        if not name:
            return None
        known = {text: number for number, text in (await classes.names(self.client)).items()}
        if name not in known:
            raise invalid(f"dfs has no storage class {name!r}: use {', '.join(known)}, or make it")
        return known[name]

    async def _folder(self, path: str) -> int:
        """New ones are for root alone, since everybody may change a volume."""
        names = path.encode().split(b"/")[1:]
        found = await self._files.descend(self.client.root_inode, names, make=True)
        assert found is not None
        return found

    async def tidy(self, id: str) -> None:
        """Remove what was only needed to make `id`."""
        await self._remove_attempts(id)
        if cut := await self.cut_before(id):
            await snapshots.remove(self.client, cut)

    def _attempt(self, id: str) -> str:
        return f"{_key(id)}-{self._files.env.random.token(8).hex()}"

    async def _remove_attempts(self, id: str) -> None:
        """Each loses its name first. So another process that is still at work cannot finish it."""
        if (making := await self.find(self._making)) is not None:
            at, files = making.attributes.inode, self._files
            for name in [one.name async for one in files.listed(at, _key(id).encode())]:
                new = self._attempt(id)
                await files.perform(Rename(at, name, at, new.encode(), 0, ROOT))
                await self._remove(f"{self._making}/{new}")

    async def delete(self, id: str) -> None:
        """Move it to the trash."""
        found = await self.by_handle(id)
        if found is not None and (found.record is None or found.id != id):
            text = f"{id} was not made by the driver, and stays: use the reclaim policy Retain"
            raise RefusedError("FAILED_PRECONDITION", text)
        await self._remove(id)
        await self.tidy(id)

    async def _remove(self, id: str) -> None:
        if (found := await self.find(id)) is not None:
            above = (await self.tree.find(posixpath.dirname(id).encode())).inode
            top = Item(above, posixpath.basename(id).encode(), found.attributes)
            await remove_whole(self._files, top)
