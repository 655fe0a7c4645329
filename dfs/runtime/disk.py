"""The interface to disks: the few operations that a durable store needs.

Every call here blocks. Production code uses `Env.run_blocking` for calls that may wait for the
disk. Errors are `OSError` with the errno of the system call. Data survives a power loss only after
`File.datasync` (contents), `Disk.sync_directory` (names) or `KeyValue.write` has returned.
`disk_errors` says what an errno means.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from dfs.runtime.network import Buffer


@dataclass(frozen=True, slots=True)
class DiskSpace:
    """The size and free space of a file system according to `statvfs`, in bytes."""

    total_bytes: int
    free_bytes: int
    lacks_inodes: bool = False  # no further file can be created
    # "KERNEL:STORAGE", equal until a reboot for all who share that space; "": unknown
    file_system: str = ""


@dataclass(frozen=True, slots=True)
class DeviceActivity:
    """What a block device has completed for all its users, and how long it had work."""

    requests: int
    moved_bytes: int
    busy_s: float
    in_flight: int  # requests that it has now
    discard_s: float = 0.0  # the time that its completed discards have taken, as for fstrim


ENCRYPTED, IN_THE_CLEAR, UNKNOWN, NO_SWAP = "yes", "no", "unknown", "none"


@dataclass(frozen=True, slots=True)
class Encryption:
    """Whether a directory's disk and the machine's swap are encrypted: the constants above."""

    disk: str
    swap: str


class File(Protocol):
    """One open file."""

    def pread_into(self, buffer: memoryview, offset: int) -> int:
        """Read until the buffer is full or the file ends. Returns the number of bytes."""
        ...

    def pread_cached(self, buffer: memoryview, offset: int) -> int | None:
        """Like `pread_into`, but returns None if it would have to wait for the disk."""
        ...

    def pread_uncached(self, buffer: memoryview, offset: int) -> int:
        """Like `pread_into`, but from the disk itself. The page cache stays as it is.

        Data that is not synced yet is read as it was written. No other thread may use this `File`
        meanwhile.
        """
        ...

    def load(self, offset: int, length_bytes: int) -> None:
        """Wait until that range is in the page cache. Nothing is copied."""
        ...

    def pwrite(self, buffers: Sequence[Buffer], offset: int) -> None:
        """Write all buffers one after another from `offset` on. Holes read as zeros."""
        ...

    def datasync(self) -> None:
        """Make contents and length durable."""
        ...

    def write_out(self, offset: int = 0, *, wait: bool) -> None:
        """Begin to send the changed pages from `offset` on to the disk, and perhaps wait for that.

        This makes nothing durable. But files that are all written out before the first `datasync`
        share one commit of the file system's journal. An error counts as that of a sync.
        """
        ...

    def truncate(self, length_bytes: int) -> None: ...

    def punch(self, offset: int, length_bytes: int) -> None:
        """Free the disk space of that range. It reads as zeros, and the file's length stays."""
        ...

    def put_zeros(self, offset: int, length_bytes: int) -> None:
        """Write that many zeros and allocate disk space for them."""
        ...

    def forget(self, offset: int, length_bytes: int) -> None:
        """Drop the range from the page cache, if it is synced. This is a hint and never fails.

        The next read then gets the data on the disk. Neighbouring data may be dropped as well. So a
        caller that reads in pieces first drops the whole range.
        """
        ...

    def size(self) -> int: ...

    def close(self) -> None:
        """Raises OSError EIO only if changes since the last `datasync` may be lost.

        The file is closed in any case, and a further call does nothing.
        """
        ...


class SharedFile(File, Protocol):
    """A file that several processes have open, and change in turns."""

    def lock(self) -> None:
        """Lock the file until `unlock` or `close`. BlockingIOError if another opener has it."""
        ...

    def unlock(self) -> None: ...

    def is_deleted(self) -> bool:
        """Whether its path no longer leads to this file."""
        ...


@dataclass(slots=True)
class WriteBatch:
    """Changes to a key-value store: table -> key -> new value, or None to delete the key."""

    tables: dict[str, dict[bytes, bytes | None]] = field(default_factory=dict)

    def put(self, table: str, key: bytes, value: bytes) -> None:
        self.tables.setdefault(table, {})[key] = value

    def delete(self, table: str, key: bytes) -> None:
        self.tables.setdefault(table, {})[key] = None


class KeyValue(Protocol):
    """An ordered key-value store with several tables, and one atomic and durable write operation.

    Reads see the last completed `write`. They run in the thread of the event loop. Only one
    `write`, `copy_to` or `replace_with` may run at a time, in any thread.
    """

    def get(self, table: str, key: bytes) -> bytes | None: ...

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield pairs with start <= key < end in key order.

        Do not write or await during the scan.
        """
        ...

    def write(self, batch: WriteBatch) -> None:
        """Apply the batch as one transaction. It is durable when this returns."""
        ...

    def copy_to(self, path: str) -> None:
        """Write a consistent, compact and synced copy to a new file. Reads and writes may go on."""
        ...

    def replace_with(self, path: str) -> None:
        """Atomically replace the store by that file, which `copy_to` has made.

        The file is moved.
        """
        ...

    def used_bytes(self) -> int: ...

    def spare_bytes(self) -> int:
        """The part of `used_bytes` that deleted pairs have left free for reuse."""
        ...

    def close(self) -> None: ...


class Disk(Protocol):
    """The files and directories of one node."""

    def boot(self) -> int:
        """A number above 0 that identifies the present boot of the machine.

        Data that was written under another number and not synced may be lost with the page cache.
        """
        ...

    def open(self, path: str, *, write: bool = False, create: bool = False) -> File:
        """Open a file. `create` (with `write`) creates a missing one. Raises OSError."""
        ...

    def open_shared(self, directory: str, name: str) -> SharedFile:
        """Open a file for writing in a directory of mode 0700. Both are created if missing.

        Raises OSError, with EPERM if the directory is not private and cannot be made so.
        """
        ...

    def read_file(self, path: str) -> bytes: ...

    def write_file(self, path: str, data: bytes) -> None:
        """Replace the whole file atomically and durably (temporary file, sync, rename, sync)."""
        ...

    def rename(self, old: str, new: str) -> None: ...

    def link(self, old: str, new: str) -> None:
        """Give the file a second name. Raises OSError if the name exists."""
        ...

    def unlink(self, path: str) -> None: ...

    def make_directory(self, path: str) -> None:
        """Create a directory and its parents. An existing one is no error."""
        ...

    def remove_directory(self, path: str) -> None:
        """Remove an empty directory. Raises OSError, with ENOTEMPTY if it has names."""
        ...

    def list_directory(self, path: str) -> list[str]:
        """Return the names in order."""
        ...

    def exists(self, path: str) -> bool:
        """Raises OSError if that cannot be found out."""
        ...

    def sync_directory(self, path: str) -> None: ...

    def sync_file_system(self, path: str) -> None:
        """Make all files of that directory's file system durable. This may take long."""
        ...

    def space(self, path: str) -> DiskSpace: ...

    def activity(self, file_system: str) -> DeviceActivity | None:
        """Return the counters of the device below a `DiskSpace.file_system`. Never blocks.

        Those of a Btrfs are sums over its devices. None if there are none, as with ZFS and tmpfs.
        """
        ...

    def allocated_sizes(self, path: str) -> Iterator[int]:
        """Yield what each file below a directory takes of the disk. Errors skip files."""
        ...

    def allocated_files(self, path: str) -> Iterator[tuple[str, int]]:
        """The same, each with its path within the directory. Subdirectories take 0 bytes."""
        ...

    def encryption(self, path: str) -> Encryption: ...

    def lock(self, path: str) -> None:
        """Hold this lock file until the process ends. OSError EAGAIN if another process has it."""
        ...

    def open_key_value(self, path: str, tables: Sequence[str], map_size_bytes: int) -> KeyValue:
        """Open or create the store in one file. Raises `dfs.errors.Failure` DISK when damaged.

        Only damage that prevents opening is found here; `verify_key_value` finds the rest. If the
        store has a table that is not in `tables`, another version of the program made it. Then this
        raises Failure CONFIG and changes nothing.
        """
        ...

    def verify_key_value(self, path: str) -> None:
        """Verify the whole structure of a store that is not open. Raises Failure DISK."""
        ...
