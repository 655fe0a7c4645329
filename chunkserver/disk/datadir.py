"""One data directory: its owner, its replicas, and the space and health of its disk.

    DIR/identity.json          who owns the directory (below); written once
    DIR/lock                   held by the running process; its content has no meaning (`probe`)
    DIR/replicas/H/HANDLE      one file per replica, see `format`; HANDLE is 16 hex digits, H the
                               handle shifted right by 12 bits in hex: 4096 consecutive chunks share
                               a directory, which goes when it is empty (`subdirectories`)
    DIR/arriving/HANDLE        replicas that are being moved here (`incoming`), or created with
                               their data (`group_commit`)
    DIR/arriving/0             the headers of the replicas at rest, see `header_index`
    DIR/quarantine/            files that cannot be used, kept for operators; see `quarantine`
    DIR/scrub.json             the progress of the scrub; see `scrub.state`
    DIR/damaged                blocks that are known to be damaged; see `scrub.damage_file`
    DIR/masters, DIR/lineage, DIR/cluster, DIR/shard
                               what the server knows of its masters, see `masters`
    DIR/epoch                  "dfsepoch 1 ", a number that rises, a newline; 0 without the file:
                               it identifies an old copy of the directory, see `epochs`
    DIR/old                    "dfsold 1", then a line for each replica of an old copy that is not
                               resynced yet: its handle in hex

identity.json: {"magic": "dfs chunkserver data directory", "format": 1, "cluster": NAME,
"server": ID, "directory": 32 hex digits}.

If a disk answers a change with an I/O error (`dfs.runtime.disk_errors`), it becomes read-only and
unhealthy until the server restarts: after a failed sync nobody knows what the page cache still
holds. A block that the disk cannot read is a damaged block. The disk counts as failed only after
`read_errors_max` of them. A shortage, as of descriptors, counts against neither disk nor replica.

An empty directory is not written to before it is known to be more than a mount point (`monitor`). A
directory that loses its identity while the server runs has failed.

A replica is deleted only if the master has ordered it (`remove`), and set aside only if it is
damaged. If a disk has replicas of an unknown format, or too many damaged ones, the server does not
start, and changes nothing.
"""

import errno
import json
import logging
import math
import os
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial

import trio
from msgspec.structs import replace

from chunkserver.disk import format as layout
from chunkserver.disk import sectors
from chunkserver.disk.encryption import Keys, no_keys, replica_key
from chunkserver.disk.format import DATA_OFFSET, Header
from chunkserver.disk.header_index import HeaderIndex
from chunkserver.disk.headers import headers_after_stop
from chunkserver.disk.health import DiskHealth
from chunkserver.disk.io_threads import Lane
from chunkserver.disk.quarantine import Quarantine
from chunkserver.disk.replica import Replica
from chunkserver.disk.subdirectories import Subdirectories
from chunkserver.disk.usage import Usage
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure, unknown_format
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import DiskReport, DiskState, Emptying
from dfs.migrate.directories import explained
from dfs.rules.chunk.handles import BODY, is_of_pack
from dfs.runtime import DiskSpace, Env, File
from dfs.runtime.disk import UNKNOWN, Encryption
from dfs.runtime.disk_errors import (
    INODES_REMEDY,
    NO_INODES,
    Cause,
    cause_of,
    is_shortage,
    is_unreadable,
)

log = logging.getLogger(__name__)


IDENTITY_MAGIC = "dfs chunkserver data directory"
IDENTITY_FORMAT = 1
_EPOCH, _EPOCH_MAGIC = "epoch", b"dfsepoch 1 "
_OLD, _OLD_MAGIC = "old", b"dfsold 1\n"
_HANDLES_PER_DIRECTORY_BITS = 12
# Bit rot damages a header now and then, but never this many and a tenth of all.
_MANY_DAMAGED, _DAMAGED_SHARE = 4, 10
_KEPT_FREE = 0.05  # with less free space, `dfs status` calls a disk nearly full
_AMPLE_BYTES = 1 << 30  # free space in which several new chunks can grow at the same time
_PROBES = 3  # whose times are kept
_HUNG = "it has stopped answering"
_SEEK_S = 0.005
_EMPTY = "the directory is empty"
_SCAN_HANGS = "it hangs or is very slow, and has not been read yet"


class DataDir:
    """A directory that belongs to this server. `address` names the server in errors."""

    def __init__(self, env: Env, path: str, limits: ChunkserverLimits, address: str) -> None:
        self._env, self.path, self._limits, self._address = env, path, limits, address
        self.lane = Lane(env, path, limits)
        self.health = DiskHealth(env, limits, self.lane)
        self.quarantine = Quarantine(env, f"{path}/quarantine", limits.quarantine_bytes)
        self.index = HeaderIndex(env, path)
        self.keys: Keys = no_keys  # of storage classes
        self.scan_steps = 0  # rises while `scan` makes progress
        self.identity = ""  # from identity.json; "" until it is known
        self.epoch = 0
        self.old: frozenset[int] = frozenset()  # replicas of an old copy that are not resynced yet
        self.vouched = False  # a leader has decided whether this is an old copy
        self.is_behind = False  # the disk has failed, and its replicas are made anew on other disks
        self.emptying = Emptying.UNTOLD  # from then on it gets new replicas only if no other can
        self.problem = ""
        self.taken_up = trio.Event()  # set once it is known what the directory has
        self.sync_times_s: deque[float] = deque(maxlen=_PROBES)
        self._is_dead = False  # the disk has failed, and cannot be read either
        self.replicas = 0
        self._boot = env.disk.boot()
        self.read_errors = 0
        self.scrubbed_ns, self.scrub_fraction = 0, 0.0  # set by `scrub`
        self.unreadable: list[int] = []  # handles of files that `scan` could not read
        self._space = DiskSpace(0, 0)
        self._usage = Usage(env, self.path)
        self._encryption = Encryption(UNKNOWN, UNKNOWN)
        self._written_bytes = 0  # bytes written since `_space` was measured
        self.subdirectories = Subdirectories(env, f"{self.path}/replicas")
        self._new_names: dict[int, None] = {}  # replicas whose names are not durable yet

    @property
    def writable(self) -> bool:
        return not self.problem

    @property
    def is_missing(self) -> bool:
        """Whether the server waits for a disk at this place."""
        return not self.taken_up.is_set()

    @property
    def slow_sync_s(self) -> float:
        """How long a small sync takes, if the leader finds the disk suspect; otherwise 0."""
        return max((self.health.service_s, *self.sync_times_s)) if self.health.is_suspect else 0.0

    @property
    def file_system(self) -> str:
        return self._space.file_system

    @property
    def seems_to_spin(self) -> bool:
        """Whether its probes and counters suggest seeks. Virtual disks misstate their kind."""
        return min(self.sync_times_s, default=0.0) >= _SEEK_S and self.health.may_seek

    @property
    def state(self) -> DiskState:
        if self.health.is_hung:
            return DiskState.DEAD
        if self.writable:
            return DiskState.WORKS
        return DiskState.DEAD if self._is_dead else DiskState.READ_ONLY

    # -- starting

    def has_identity(self) -> bool:
        return self._env.disk.exists(f"{self.path}/identity.json")

    def claim(self, cluster: str, server: int, *, if_empty: bool = True) -> bool:
        """Lock the directory, and check that it belongs to this server.

        An empty one is claimed only `if_empty`; otherwise this returns False, and has written
        nothing. Raises Failure CONFIG if it belongs to another server. If the disk fails, it only
        becomes unhealthy.
        """
        self.problem = ""
        try:
            if self.has_identity():  # before the lock, which would keep a wrong disk busy
                self._read_identity(cluster, server)
            else:
                self._check_empty()
                if not if_empty:
                    self.problem = _EMPTY
                    return False
            self._env.disk.make_directory(self.path)
            self._lock()
            self._check_identity(cluster, server)
            self._env.disk.make_directory(f"{self.path}/replicas")
            self.quarantine.load()
            self.measure()
        except OSError as error:
            self._condemn(error)
        except Failure as failure:
            raise explained(self._env, self.path, failure) from None
        return True

    def _read_identity(self, cluster: str, server: int) -> str:
        content = self._env.disk.read_file(f"{self.path}/identity.json")
        return _check_identity(content, self.path, cluster, server)

    def _check_empty(self) -> None:
        """Raise Failure CONFIG unless the directory is empty or absent."""
        disk = self._env.disk
        names = disk.list_directory(self.path) if disk.exists(self.path) else []
        strangers = [name for name in names if name not in _OWN_NAMES]
        if strangers:
            text = f"data directory {self.path} holds {strangers[0]!r} but no identity.json"
            raise Failure(Code.CONFIG, f"{text}: not a chunkserver's, give an empty directory")

    def _lock(self) -> None:
        try:
            self._env.disk.lock(f"{self.path}/lock")
        except OSError as error:
            if error.errno not in (errno.EAGAIN, errno.EACCES):
                raise
            text = f"data directory {self.path} is in use by another process"
            remedy = "stop that one, or give each chunkserver its own `data_dirs`"
            raise Failure(Code.CONFIG, f"{text}: {remedy}") from None

    def _check_identity(self, cluster: str, server: int) -> None:
        path = f"{self.path}/identity.json"
        if self.has_identity():
            self.identity = self._read_identity(cluster, server)
            self._read_epoch()
            return
        identity = {
            "magic": IDENTITY_MAGIC,
            "format": IDENTITY_FORMAT,
            "cluster": cluster,
            "server": server,
            "directory": self._env.random.token(16).hex(),
        }
        self._env.disk.write_file(path, json.dumps(identity, indent=1).encode() + b"\n")
        self.identity, self.vouched = str(identity["directory"]), True

    def _read_epoch(self) -> None:
        """Read the epoch. If it cannot be read, the disk counts as an old copy, if the masters know
        an epoch.

        Its replicas are then compared with others, which does no harm.
        """
        try:
            old = self._stored(_OLD, _OLD_MAGIC).split()
            self.old = frozenset(int(handle, 16) for handle in old)
            self.epoch = int(self._stored(_EPOCH, _EPOCH_MAGIC) or 0)
        except (OSError, ValueError) as error:
            log.warning("%s: the epoch of %s cannot be read: %s", self._env.name, self.path, error)

    def _stored(self, name: str, magic: bytes) -> bytes:
        """The content of a file after its magic; b"" if there is no file."""
        path = f"{self.path}/{name}"
        if not self._env.disk.exists(path):
            return b""
        content = self._env.disk.read_file(path)
        if not content.startswith(magic):
            raise ValueError(f"{path} is of another format")
        return content.removeprefix(magic)

    def begin_epoch(self, epoch: int, old: frozenset[int]) -> None:
        """Store the number of a new epoch, and which replicas are old. Durable. Raises OSError."""
        if old or self.old:
            lines = b"".join(b"%x\n" % handle for handle in sorted(old))
            self._env.disk.write_file(f"{self.path}/{_OLD}", _OLD_MAGIC + lines)
            self.old = old
        self._env.disk.write_file(f"{self.path}/{_EPOCH}", _EPOCH_MAGIC + b"%d\n" % epoch)
        self.epoch = epoch

    def scan(self) -> list[Header]:
        """The headers of all replicas here, with corrected lengths. Damaged files are set aside.

        Raises Failure, and leaves all files in place: CONFIG if another version of dfs has written
        one of them, DISK if so many have no valid header that bit rot cannot be the reason.
        """
        found: list[Header] = []
        damaged: dict[int, str] = {}
        try:
            found.extend(self._scan(damaged))
            self._check_damage(len(damaged), len(found))
            for handle, path in damaged.items():
                self.quarantine.add_replica(path, handle, "no valid header")
        except OSError as error:
            self._condemn(error)
            self.is_behind = True
        except Failure as failure:
            raise explained(self._env, self.path, failure) from None
        self.unreadable.extend(damaged)
        return found

    def _check_damage(self, damaged: int, sound: int) -> None:
        if damaged < _MANY_DAMAGED or damaged * _DAMAGED_SHARE < damaged + sound:
            return
        text = f"{self.path}: {damaged} of {damaged + sound} replicas have no valid header"
        remedy = "take the directory out of data_dirs, and its chunks are copied from other servers"
        text = f"{text}. Nothing was changed. Find out what wrote to this disk"
        raise Failure(Code.DISK, f"{text}; if it is lost, {remedy}")

    def note_scan(self, *, hangs: bool) -> None:
        """The server goes on without this disk, or its scan is over (`disk_scans`)."""
        if self.problem in ("", _SCAN_HANGS):
            self.problem = _SCAN_HANGS if hangs else ""

    @property
    def scan_hangs(self) -> bool:
        return self.problem == _SCAN_HANGS

    def _scan(self, damaged: dict[int, str]) -> Iterator[Header]:
        indexed = {f"{handle:016x}": header for handle, header in self._load_index().items()}
        for name in self._env.disk.list_directory(f"{self.path}/replicas"):
            directory = f"{self.path}/replicas/{name}"
            self.subdirectories.existing[directory] = None
            self.subdirectories.note_change(directory)
            self.scan_steps += 1
            for entry in self._env.disk.list_directory(directory):
                self.scan_steps += 1
                if entry in indexed:
                    yield indexed.pop(entry)
                elif found := self.scan_file(f"{directory}/{entry}", entry, damaged):
                    self.index.offer(found)
                    yield found
        for header in indexed.values():
            self.index.note_removed(header.handle)

    def _load_index(self) -> dict[int, Header]:
        try:
            return self.index.load(self.identity, self._agrees_with) if self.identity else {}
        except OSError as error:
            self._condemn(error)
            return {}

    def _agrees_with(self, record: Header) -> bool:
        """Whether a replica's file is as the index says, or is gone. Raises OSError."""
        self.scan_steps += 1
        if not self.exists(record.handle):
            return True
        with closing(self.open_apart(record.handle)) as file:
            headers = headers_after_stop(file, self.replica_path(record.handle))
        found = (replace(one, sequence=0, boot=0, touched=0, key_digest=b"") for one, _ in headers)
        return next(found, None) == record

    def scan_file(self, path: str, name: str, damaged: dict[int, str]) -> Header | None:
        """The corrected header of one file; None if it is no replica, or cannot be read.

        Raises OSError after a shortage, which says nothing about the file.
        """
        try:
            handle = int(name, 16)
        except ValueError as error:
            log.error("%s: %s is no replica: %s", self._env.name, path, error)
            return None
        try:
            with closing(self._env.disk.open(path)) as file:
                headers = headers_after_stop(file, path)
                size = file.size()
        except OSError as error:
            if is_shortage(error):
                raise
            log.error("%s: %s cannot be read: %s", self._env.name, path, error)
            self.unreadable.append(handle)
            self.count_read_errors(1)
            return None
        if headers and headers[0][0].handle == handle:
            header = headers[0][0]
            state = layout.state_after_stop(header, self._boot)
            return replace(header, length_bytes=layout.true_length(header, size), state=state)
        if size > layout.HEADER_BYTES:  # otherwise the server was killed while it made the file
            damaged[handle] = path
        return None

    # -- replicas

    def replica_path(self, handle: int) -> str:
        return f"{self._directory_of(handle)}/{handle:016x}"

    def _directory_of(self, handle: int) -> str:
        return f"{self.path}/replicas/{handle >> _HANDLES_PER_DIRECTORY_BITS:x}"

    def create(self, header: Header, *, is_fence: bool = False) -> Replica:
        """Create a replica without data. Its existence is durable. A file in its place is set
        aside.

        So after a power loss a missing replica means a loss. A replica that has lost data shows
        that in its header: data that was never synced may be old, but this must not be an error.
        """
        if not is_fence:  # which must hold when there is space again
            self.take(DATA_OFFSET, header.handle)
        replica = self.begin_replica(header, partial(self._open_new, header.handle))
        try:
            replica.write_header(durable=True)
            self.sync_entry(header.handle)
        except OSError:
            self.discard_new([replica])
            raise
        return replica

    def begin_replica(self, header: Header, new_file: Callable[[], File]) -> Replica:
        """Return a replica in a new file, to which nothing is written yet. Needs its key."""
        replica_key(self.keys, header.key_digest, header.handle)
        about = self._about(self.replica_path(header.handle))
        replica = Replica.create(new_file(), header, about, boot=self._boot, keys=self.keys)
        return replica.reporting_to(self.failure)

    def discard_new(self, replicas: Sequence[Replica]) -> None:
        """Remove replicas whose creation has failed, and of which nobody knows yet."""
        for replica in replicas:
            replica.close()
        for replica in replicas:
            self._env.disk.unlink(self.replica_path(replica.handle))
            self._new_names.pop(replica.handle, None)

    def _open_new(self, handle: int) -> File:
        self.index.erase(handle)
        path = self.replica_path(handle)
        with self._must_be_permitted():
            self._new_names[handle] = None
            create = partial(self._env.disk.open, path, write=True, create=True)
            file = self.subdirectories.create_in(self._directory_of(handle), create)
        if file.size() > layout.HEADER_BYTES:
            file.close()
            self.set_aside(handle, "conflicts with a new replica")
            file = self._env.disk.open(path, write=True, create=True)
        return file

    def free_space_for_name(self, handle: int) -> None:
        """Make the directory for the replica's file, if it is missing."""
        self.subdirectories.note_change(self._directory_of(handle))
        self.subdirectories.make(self._directory_of(handle))

    def receive(self, path: str, handle: int) -> None:
        """Give a file on this disk the replica's name. Durable. Raises OSError."""
        self.rename_to_replica(path, handle)
        self.sync_entry(handle)

    def rename_to_replica(self, path: str, handle: int) -> None:
        """The same, but durable only after `sync_entry`."""
        self.index.erase(handle)
        with self._must_be_permitted():
            self._new_names[handle] = None
            rename = partial(self._env.disk.rename, path, self.replica_path(handle))
            self.subdirectories.create_in(self._directory_of(handle), rename)

    def create_at(self, path: str, header: Header) -> Replica:
        """Create a replica in a file that is renamed later. Nothing is durable. Raises OSError."""
        return self.begin_replica(header, partial(self._open_at, path, header.handle))

    def _open_at(self, path: str, handle: int) -> File:
        disk = self._env.disk
        self.take(DATA_OFFSET, handle)
        with self._must_be_permitted():
            self.free_space_for_name(handle)
            self.subdirectories.make(os.path.dirname(path))
            if disk.exists(path):
                disk.unlink(path)
            return disk.open(path, write=True, create=True)

    def set_aside_conflict(self, handle: int) -> None:
        """Set aside a file with data that has the name of a new replica."""
        if not self.exists(handle):
            return
        with closing(self.open_apart(handle)) as file:
            has_data = file.size() > layout.HEADER_BYTES
        if has_data:
            self.set_aside(handle, "conflicts with a new replica")

    def open(self, handle: int, *, known: ReplicaState | None) -> Replica:
        """Open a replica, and recover it unless its state is known. Raises OSError, or Failure.

        CORRUPT: the file is not a valid replica. DISK: the disk cannot read its header or table.
        """
        path = self.replica_path(handle)
        file = self._env.disk.open(path, write=self.writable)
        try:
            about, writable = self._about(path), self.writable
            return Replica.open(
                file, handle, about, writable=writable, known=known, boot=self._boot, keys=self.keys
            ).reporting_to(self.failure)
        except OSError as error:
            with closing(file):
                is_bad = is_unreadable(error) and _has_unreadable_header(file)
            if is_bad:
                text = f"{self._about(path)}: the disk cannot read its header"
                raise Failure(Code.DISK, text, errno=errno.EIO) from None
            raise
        except BaseException:
            file.close()
            raise

    def remove(self, handle: int) -> None:
        """Delete the replica's file, as the master has ordered."""
        self.subdirectories.note_change(self._directory_of(handle))
        self._env.disk.unlink(self.replica_path(handle))
        self.index.note_removed(handle)

    def remove_durably(self, handle: int) -> None:
        """Delete the replica's file, which has moved. No power loss brings it back."""
        self.subdirectories.note_change(self._directory_of(handle))
        self._env.disk.unlink(self.replica_path(handle))
        self.index.note_removed(handle)
        self._env.disk.sync_directory(self._directory_of(handle))

    def exists(self, handle: int) -> bool:
        """Whether the replica's file exists."""
        return self._env.disk.exists(self.replica_path(handle))

    def set_aside(self, handle: int, why: str) -> None:
        """Move a file that is not a valid replica into the quarantine."""
        self.quarantine.add_replica(self.replica_path(handle), handle, why)
        self.index.erase(handle)  # now, as an operator may put the file back

    def quarantine_block(self, handle: int, block: int, data: bytes) -> None:
        """Save the bytes of a damaged block (`Replica.salvage`) before they are replaced.

        They are durable when this returns. Raises OSError.
        """
        self.quarantine.add_block(handle, block, data, "did not match its checksum")

    def open_apart(self, handle: int) -> File:
        """Open the replica's file for reading, independently of other users. Raises OSError."""
        return self._env.disk.open(self.replica_path(handle))

    def sync_entry(self, handle: int) -> None:
        """Make the name of the replica's file durable, if it is not.

        Several threads may call this.
        """
        if not self.has_durable_name(handle):
            directory = self._directory_of(handle)
            self._env.disk.sync_directory(directory)
            self.subdirectories.synced[directory] = None
            self._new_names.pop(handle, None)

    def sync_entries(self, handles: Collection[int]) -> None:
        """The same for several new replicas, with one sync of each directory."""
        for handle in {self._directory_of(handle): handle for handle in handles}.values():
            self.sync_entry(handle)
        for handle in handles:
            self._new_names.pop(handle, None)

    def has_durable_name(self, handle: int) -> bool:
        """Whether `sync_entry` has nothing to do."""
        is_synced = self._directory_of(handle) in self.subdirectories.synced
        return is_synced and handle not in self._new_names

    def _about(self, path: str) -> str:
        return f"{self._address} {path}"

    async def run[T](self, work: Callable[[], T], *, waits: bool = False) -> T:
        """Do work in the disk's lane.

        An OSError becomes a Failure, and may make the disk unhealthy.
        """
        try:
            return await self.lane.run(work, waits=waits)
        except OSError as error:
            raise self.failure(error) from None

    async def sync(self, work: Callable[[], object], *, is_small: bool) -> float:
        """As `run`, for a sync (`Lane.sync`). Returns the seconds it took."""
        try:
            return await self.lane.sync(work, is_small=is_small)
        except OSError as error:
            raise self.failure(error) from None

    # -- space and health

    @property
    def free_bytes(self) -> int:
        """The estimated free space for new data, without the reserves."""
        return self.free_for(0)

    def free_for(self, handle: int) -> int:
        """The same for one chunk. Those of packs have a reserve, or nothing could be compacted."""
        free = self._space.free_bytes - self._written_bytes - self._limits.reserve_bytes
        if not is_of_pack(handle):
            free -= min(self._limits.pack_reserve_bytes, self._space.total_bytes // 50)
        return max(0, free)

    def used_fraction(self, more_bytes: int = 0) -> float:
        """The part of the file system that is used, by anybody, with so many bytes more."""
        free = self._space.free_bytes - self._written_bytes - more_bytes
        return 1 - free / self._space.total_bytes if self._space.total_bytes else 1.0

    @property
    def takes_replicas(self) -> bool:
        """Whether a new replica can be created here."""
        is_full = self._space.lacks_inodes or not self.free_bytes
        return self.state is DiskState.WORKS and not self.is_missing and not is_full

    @property
    def _lacks_only_inodes(self) -> bool:
        return self._space.lacks_inodes and self.free_bytes > 0

    def worth(self) -> tuple[object, ...]:
        """Higher is better for a new replica. Sound disks with ample space are equal."""
        is_ample = self.free_bytes >= _AMPLE_BYTES
        return (
            self.writable and not self.is_missing,
            self.takes_replicas and not self.health.is_stalled,
            self.takes_replicas and not self.emptying,
            is_ample,
            is_ample and not self.slow_sync_s,
            min(self.free_bytes, _AMPLE_BYTES),
        )

    def has_space_for(self, length_bytes: int) -> bool:
        """Whether a replica can be moved here, and the disk is not nearly full then."""
        kept_bytes = int(self._space.total_bytes * _KEPT_FREE)
        return self.takes_replicas and self.free_bytes - length_bytes - DATA_OFFSET > kept_bytes

    def measure(self) -> None:
        """Measure the space on the disk.

        If the disk has failed, check whether it can still be read.
        """
        if self.is_missing and not self.identity:
            return
        if self.writable and not self._is_in_place():
            self._condemn(OSError(errno.ENODEV, "it was unmounted, emptied or replaced", self.path))
        if self.problem and not self._is_dead:
            self._is_dead = not self._can_be_read()
        before, self._space = self._space, self._env.disk.space(self.path)
        self._encryption = self._env.disk.encryption(self.path)
        self._written_bytes = 0
        if self._lacks_only_inodes and not before.lacks_inodes:
            log.warning(
                "%s: disk %s has %s: %s", self._env.name, self.path, NO_INODES, INODES_REMEDY
            )
        if not self.problem:
            self._usage.step(self._space.free_bytes)

    def _is_in_place(self) -> bool:
        """Whether the path still leads to the directory that was claimed."""
        try:
            return self.identity.encode() in self._env.disk.read_file(f"{self.path}/identity.json")
        except OSError as error:  # other errors show when replicas are used
            return error.errno != errno.ENOENT

    def probe(self) -> None:
        """Write a few bytes and sync them. Raises OSError."""
        with self._must_be_permitted():
            file = self._env.disk.open(f"{self.path}/lock", write=True, create=True)
        try:
            file.pwrite([b"\n"], 0)
            file.datasync()
        finally:
            file.close()

    @contextmanager
    def _must_be_permitted(self) -> Iterator[None]:
        """Surround the creation of a file. A disk on which that is forbidden has failed."""
        try:
            yield
        except PermissionError as error:
            self._condemn(error)
            raise

    def _can_be_read(self) -> bool:
        """Whether the disk itself can be read, without the page cache."""
        try:
            with closing(self._env.disk.open(f"{self.path}/identity.json")) as file:
                file.forget(0, file.size())
                sectors.read_start(file, 0, sectors.SECTOR_BYTES)
        except OSError as error:
            return is_shortage(error)
        return True

    def take(self, length_bytes: int, handle: int = 0) -> None:
        """Count new data of a chunk. Raises OSError ENOSPC if it would need a reserve."""
        if self.free_for(handle) < length_bytes:
            self.measure()
            if self.free_for(handle) < length_bytes:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self.path)
        self._written_bytes += length_bytes

    def must_be_writable(self) -> None:
        """Raise Failure DISK EROFS if the disk is read-only."""
        if self.problem or self.is_missing:
            text = f"{self._about(self.path)} is read-only: {self.problem or 'it is being read'}"
            raise Failure(Code.DISK, text, errno=errno.EROFS, detail=self._address)

    def must_be_readable(self) -> None:
        """Raise Failure DISK EIO if the disk is dead, even if memory has some of its data."""
        if self.state is DiskState.DEAD:
            text = f"{self._about(self.path)} cannot be read: {self.problem or _HUNG}"
            raise Failure(Code.DISK, text, errno=errno.EIO, detail=self._address)

    def must_not_hang(self) -> None:
        """Raise Failure TIMEOUT if the disk makes no progress, even if memory has its data."""
        since, now = self.lane.busy_since, self._env.clock.monotonic()
        if since is not None and now - since > self._limits.hangs_after_s:
            text = f"{self._about(self.path)} has made no progress for {now - since:.1f} s"
            raise Failure(Code.TIMEOUT, text, detail=self._address)

    def must_not_be_stuck(self, *, since: float = math.inf) -> None:
        """Raise Failure CHAIN_BROKEN if the disk is stuck, or has been after that time."""
        if self.health.is_stuck or self.health.stuck_at > since:
            text = f"{self._about(self.path)}: {_HUNG}"
            raise Failure(Code.CHAIN_BROKEN, text, detail=self._address)

    def failure(self, error: OSError) -> Failure:
        """The Failure for an OSError of this disk. The error may make the disk unhealthy.

        Its errno is ENOSPC, EROFS, ENOMEM for any shortage, or else EIO.
        """
        cause = cause_of(error)
        if cause in (Cause.IO_ERROR, Cause.DISK_FAILED):
            self._condemn(error)
        if cause is Cause.NO_SPACE:
            code = errno.ENOSPC
        elif cause is Cause.SHORTAGE:
            code = errno.ENOMEM
        else:
            code = errno.EROFS if error.errno == errno.EROFS else errno.EIO
        text = f"{self._about(self.path)}: {error.strerror or error}"
        return Failure(Code.DISK, text, errno=code, detail=self._address)

    def count_read_errors(self, count: int) -> None:
        """Count blocks that could not be read. With too many, the disk has failed."""
        self.read_errors += count
        if self.read_errors >= self._limits.read_errors_max:
            text = f"{self.read_errors} blocks cannot be read"
            self._condemn(OSError(errno.EIO, text, self.path))

    def _condemn(self, error: OSError) -> None:
        if self.scan_hangs or not self.problem:
            self.problem = error.strerror or str(error)
            log.error("%s: disk %s goes read-only: %s", self._env.name, self.path, error)

    def report(self) -> DiskReport:
        """The report for the master. Call `measure` first for current figures."""
        free = self.free_bytes if self.takes_replicas else 0
        problem = self.problem or (_HUNG if self.health.is_hung else "")
        is_usable = not (problem or self.is_missing or self._space.lacks_inodes)
        return DiskReport(
            self.path,
            self._space.total_bytes,
            free,
            max(0, self.replicas - len(self.health.unwanted_in_use)),
            not problem,
            problem or (NO_INODES if self._lacks_only_inodes else ""),
            quarantined_files=self.quarantine.blocks + self.quarantine.replicas,
            scrubbed_ns=self.scrubbed_ns,
            scrub_fraction=self.scrub_fraction,
            encrypted=self._encryption.disk,
            swap_encrypted=self._encryption.swap,
            emptying=self.emptying,
            missing=self.is_missing,
            slow_sync_s=self.slow_sync_s,
            pack_reserve_bytes=self.free_for(BODY) - free if is_usable else 0,
            held_bytes=self._usage.held_bytes,
            file_system=self._space.file_system,
            is_listable=True,
        )


_OWN_NAMES = ("lock", "lost+found", "identity.json.tmp")


def _has_unreadable_header(file: File) -> bool:
    """False if this cannot be found out, so that the caller's own error counts."""
    try:
        _, bad = sectors.read_around(file, memoryview(bytearray(DATA_OFFSET)), 0)
    except OSError:
        return False
    return bool(bad)


def _check_identity(content: bytes, path: str, cluster: str, server: int) -> str:
    """The identity of the directory, if it belongs to this server."""
    try:
        identity = json.loads(content)
        magic, form = identity["magic"], identity["format"]
        owner = (identity["cluster"], identity["server"])
    except ValueError, KeyError, TypeError:
        raise Failure(Code.CONFIG, f"{path}/identity.json cannot be read") from None
    if magic != IDENTITY_MAGIC:
        raise Failure(Code.CONFIG, f"{path} is not a chunkserver's data directory but {magic!r}")
    if form != IDENTITY_FORMAT:
        found = f"it has format {form}, this version knows {IDENTITY_FORMAT}"
        raise unknown_format(f"data directory {path}", found)
    if owner != (cluster, server):
        text = f"data directory {path} belongs to chunkserver {owner[1]} of cluster {owner[0]!r}"
        raise Failure(Code.CONFIG, f"{text}, this is chunkserver {server} of cluster {cluster!r}")
    return str(identity.get("directory", ""))
