"""Volumes and their snapshots as directories of the cluster. The id of each is its path.

    ROOT/NAME                  a volume
    ROOT/.csi/snapshots/NAME   a snapshot: a copy that shares the volume's chunks
    ROOT/.csi/making/KEY-TOKEN one of these, until it is complete

Each has a `Record` as JSON in the attribute `trusted.dfs.volume`, which pods cannot see. Nothing
without one is ever deleted. A copy of a volume is made from a snapshot of the cluster, `csi-KEY`,
which is removed again. So it shows one moment, and keeps no other volume's data.

If ROOT is a spread directory, each new one is also a volume of dfs, in any shard. A copy stays in
the shard of its source, where it shares the chunks.
"""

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

from dfs.admin import junctions, placement, quota_trees, spreading, volumes
from dfs.admin.volumes import Terms
from dfs.client import Client, classes, snapshots
from dfs.client.shards import places
from dfs.client.shards.volume_index import may_have_junctions
from dfs.client.tree import Place, Tree
from dfs.errors import ignoring
from dfs.files.trees import Item, remove_whole
from dfs.files.user_files import Files, attribute_of, listed
from dfs.messages.common import ROOT, Attributes
from dfs.messages.names import GetNames, Names
from dfs.messages.operations import Keep, Rename, RenameFlags, SetAttributes, SetXattr
from dfs.messages.snapshots import Snapshot
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import ID_END
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import in_slot, slot_of
from dfs.rules.namespace.storage_classes import when_restored
from fuse.csi.calls import RefusedError, invalid
from fuse.csi.copies import copy_tree

RECORD, OWN, ID_MAX = b"trusted.dfs.volume", ".csi", 128
NUMBER_ENDS = {"mode": 0o10000, "uid": ID_END, "gid": ID_END, "files": 10**15}  # by parameter


class Record(msgspec.Struct, frozen=True):
    """The creation request. `source` is an id. A snapshot has a time, and its volume's size."""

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
    """Parse a numeric parameter. Templates write large numbers with an exponent."""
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
    """The id of a name in the folder. A long or unusual name is replaced by its hash."""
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
        """The volume's size limit; 0 for none."""
        quota = await quota_trees.quota_of(self, volume.attributes.inode)
        return quota.bytes_max if quota else 0

    async def available_bytes(self) -> int:
        """Return how large a new volume can be."""
        client, root = self.client, await self.find(self._root)
        if root is None or await placement.spread_of(client, root.attributes.inode) is None:
            return (await client.stat_fs(root.attributes.inode if root else 0)).available_bytes
        return max([(await one.stat_fs()).available_bytes for one in await self._answering()])

    async def _answering(self) -> list[Client]:
        """The clients of the shards that answer. Shard 0 is always included."""
        others = await self.client.clients(lambda _: None) if self.client.shards[1:] else ()
        return list(dict.fromkeys((self.client.first_client, *others)))

    async def set_capacity(self, id: str, size_bytes: int, files: int | None = None) -> None:
        await quota_trees.set_quota(self, id.encode(), size_bytes, files)
        await self._files.commit()

    # -- making and deleting

    async def cut(self, id: str, source: Found | None = None) -> Snapshot:
        """Return the snapshot from which `id` is made, which may be a new one.

        It is one of the source's shard. Others take part only if they have volumes in the source.
        """
        inode = source.attributes.inode if source else self.client.root_inode
        shard = await self.client.client_of(inode)
        if found := await _cut_in(shard, id):
            return found
        is_wide = source is None or may_have_junctions(self.client, source.attributes)
        if is_wide and await places.junctions_below(self.client, inode):
            await self._remove_cuts(id)  # of an attempt that has not reached shard 0
            shard = self.client
        taken = (await snapshots.create(shard, _cut_name(id))).snapshot
        assert taken is not None
        return taken

    async def cut_before(self, id: str) -> Snapshot | None:
        for shard in await self._answering():
            if found := await _cut_in(shard, id):
                return found
        return None

    async def _remove_cuts(self, id: str) -> None:
        for shard in await self._answering():
            if cut := await _cut_in(shard, id):
                await snapshots.remove(shard, cut)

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
        await self._class_number(settings.storage_class, self.client)  # before anything is made
        files, key = self._files, self._attempt(id)
        await self._remove_attempts(id)
        above, folder = await self._folder(self._making), await self._folder(posixpath.dirname(id))
        await self._match_class(above, folder)
        made = await self._make_directory(above, key, source)
        inode, shard = made.inode, await self.client.client_of(made.inode)
        number = await self._class_number(settings.storage_class, shard)
        if number is None and source is not None:
            own = await classes.number_in(self.client, source, shard.shard)
            number = when_restored(own, made.storage_class)
        if number is not None and number != made.storage_class:
            await classes.set_class(self.client, inode, number, ROOT)
        if size_bytes or settings.files:
            await self.set_capacity(f"{self._making}/{key}", size_bytes, settings.files)
        if source is not None:
            await copy_tree(files, source, inode)
        await files.perform(SetAttributes(inode, ROOT, settings.mode, settings.uid, settings.gid))
        await files.perform(SetXattr(inode, RECORD, msgspec.json.encode(record), 0, ROOT))
        name = posixpath.basename(id).encode()
        if shard_of(inode) != shard_of(above):  # its name must not get ahead of it
            await files.commit()
        await files.perform(Rename(above, key.encode(), folder, name, RenameFlags.NOREPLACE, ROOT))
        await files.commit()

    async def _make_directory(self, above: int, key: str, source: Attributes | None) -> Attributes:
        client, root = self.client, (await self.get(self._root)).attributes
        stays = source is not None and may_have_junctions(client, root)
        shard = shard_of(source.inode) if source and stays else None
        if (placed := await spreading.place_in(client, root.inode, shard)) is None:
            return await self._files.make_directory(above, key.encode(), 0o777)
        path = f"{self._making}/{key}".encode()
        made = await spreading.create(client, path, placed, mode=0o777, terms=Terms())
        return await client.attributes(made)

    async def _match_class(self, *folders: int) -> None:
        """Give the driver's folders the class that the root has now, for new volumes."""
        number = (await self.get(self._root)).attributes.storage_class
        for folder in folders:
            if (await self.client.attributes(folder)).storage_class != number:
                await classes.set_class(self.client, folder, number, ROOT)

    async def _class_number(self, name: str, shard: Client) -> int | None:
        if not name:
            return None
        known = {text: number for number, text in (await classes.names(shard)).items()}
        if name not in known:
            raise invalid(f"dfs has no storage class {name!r}: use {', '.join(known)}, or make it")
        return known[name]

    async def _folder(self, path: str) -> int:
        """Find or create a folder. New ones are root's alone, since anybody may change a volume."""
        names = path.encode().split(b"/")[1:]
        found = await self._files.descend(self.client.root_inode, names, make=True)
        assert found is not None
        return found

    async def tidy(self, id: str) -> None:
        """Remove what was only needed to make `id`."""
        await self._remove_attempts(id)
        await self._remove_cuts(id)

    def _attempt(self, id: str) -> str:
        return f"{_key(id)}-{self._files.env.random.token(8).hex()}"

    async def _remove_attempts(self, id: str) -> None:
        """Remove unfinished attempts. Each loses its name first, so no process can finish it."""
        if (making := await self.find(self._making)) is not None:
            at, files = making.attributes.inode, self._files
            prefix = _key(id).encode()
            attempts = listed(self.client, at, prefix, prefix=prefix, stand_ins=True)
            for name in [one.name async for one in attempts]:
                new = self._attempt(id)
                await files.perform(Rename(at, name, at, new.encode(), 0, ROOT))
                await self._remove(f"{self._making}/{new}")

    async def delete(self, id: str) -> None:
        """Move it to the trash."""
        await self._finish_removal(id)
        found = await self.by_handle(id)
        if found is not None and (found.record is None or found.id != id):
            text = f"{id} was not made by the driver, and stays: use the reclaim policy Retain"
            raise RefusedError("FAILED_PRECONDITION", text)
        await self._remove(id)
        await self.tidy(id)

    async def _remove(self, id: str) -> None:
        await self._finish_removal(id)
        if (found := await self.find(id)) is None:
            return
        root, place = found.attributes.inode, await self.tree.place(id.encode())
        shard = await self.client.client_of(root)
        if is_volume := await spreading.is_volume(shard, root):
            await volumes.must_have_no_credentials(shard, root)
        top = Item(place.parent, place.name, found.attributes)
        if shard_of(root) != shard_of(place.parent):
            ((directory, name),) = (await shard.cluster_call(GetNames(root), Names)).names
            top = Item(directory, name, found.attributes)
        await remove_whole(Files(self._files.env, shard, ROOT, 0, keep=Keep.ALONE), top)
        if is_volume:
            await spreading.forget(shard, root)
            await self._finish_removal(id)

    async def _finish_removal(self, id: str) -> None:
        """Remove a junction whose volume is gone."""
        if len(self.client.shards) == 1 or not (above := await self.find(posixpath.dirname(id))):
            return
        place = Place(above.attributes.inode, posixpath.basename(id).encode(), id.encode())
        with ignoring(errno.ENOENT, errno.EINVAL, errno.ENAMETOOLONG):
            root = await junctions.root_at(self, place)
            if root and not await _exists(await self.client.client_of(root), root):
                await spreading.remove(self.client, place)


async def _exists(shard: Client, inode: int) -> bool:
    with ignoring(errno.ENOENT):
        return (await shard.attributes(inode)).nlink > 0
    return False


def _cut_name(id: str) -> bytes:
    return f"csi-{_key(id)}".encode()


async def _cut_in(shard: Client, id: str) -> Snapshot | None:
    with ignoring(errno.ENOENT):
        return snapshots.named(await snapshots.listed(shard), _cut_name(id))
    return None
