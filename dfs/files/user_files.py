"""The cluster's files as gateways and commands use them: by directory and name, for a user.

When a change is answered it is durable: `finish` returns when the data is on all replicas, and
`commit` when the names are. A new file has a hidden name until it is whole.
"""

import copy
import errno
import math
import stat
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import contextmanager, suppress

import trio

from dfs.client import Client, OpenFile, past
from dfs.client.shards.crossings import must_be_usable
from dfs.client.tree import require
from dfs.daemon import memory_budget
from dfs.errors import Code, Failure, Refusal, ignoring, os_failure
from dfs.files.s3_rules import S3Rules
from dfs.files.walk import bottom_up
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Answer
from dfs.messages.operations import (
    ALL_LISTED,
    Create,
    Keep,
    MakeDirectory,
    MakeLink,
    Operation,
    RemoveDirectory,
    Rename,
    RenameFlags,
    SetAttributes,
    Unlink,
)
from dfs.rules.namespace.flags import STAND_IN
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may, sticky_forbids
from dfs.rules.namespace.queries import Listed
from dfs.runtime import Buffer, Env

TOKEN_BYTES = 8
CHANGE = WRITE | EXECUTE  # the permission to add and remove names in a directory
READ_BYTES = 1 << 20
DISCARD_S, DISCARD_TREE_S = 5.0, 600.0
PAGE = 1000
_STAYS = (errno.ENOTEMPTY, errno.ENOENT, errno.EACCES, errno.EPERM, errno.ESTALE)


Stamp = tuple[int, int]  # inode and data_version, which identify a file with its present bytes


def stamp_of(attributes: Attributes) -> Stamp:
    """The stamp of a file. It changes with the file's bytes."""
    return attributes.inode, attributes.data_version


def is_errno(failure: Failure, *numbers: int) -> bool:
    """Whether the file system has answered with this errno. A lost session may look the same."""
    return failure.code is Code.ERRNO and failure.errno in numbers


async def listed(
    client: Client,
    directory: int,
    after: bytes = b"",
    *,
    prefix: bytes = b"",
    page: int = PAGE,
    xattr: bytes = b"",
    stand_ins: bool = False,
) -> AsyncIterator[Listed]:
    """Yield the entries behind a name while they have the prefix, each with that attribute.

    A volume whose shard is away is waited for, unless the caller takes `stand_ins` (S5).
    """
    ends = False
    while not ends:
        # In flight a page is still encoded, and smaller.
        with memory_budget.holding(page * memory_budget.ENTRY_BYTES // 2):
            entries, ends = await client.entries_after(directory, after, page, xattr)
        with memory_budget.holding(sum(map(weight_of, entries))):
            for entry in entries:
                if not entry.name.startswith(prefix):
                    return
                after = entry.name
                is_waited_for = entry.attributes.flags & STAND_IN and not stand_ins
                yield await _real(client, entry, xattr) if is_waited_for else entry
        del entries


async def _real(client: Client, stand_in: Listed, xattr: bytes) -> Listed:
    root = await real_root(client, stand_in.attributes)
    value = await attribute_of(client, root.inode, xattr, ROOT) if xattr else None
    return Listed(stand_in.name, root, value or b"")


async def real_root(client: Client, stand_in: Attributes) -> Attributes:
    """Wait for the root of a volume. Raises Failure, as a lookup of its name would."""
    root = await client.attributes(stand_in.inode)
    await must_be_usable(client, root.inode)
    return root


def weight_of(entry: Listed) -> int:
    """Return about how much memory an entry takes."""
    return (
        memory_budget.ENTRY_BYTES + len(entry.name) + len(entry.attributes.acl) + len(entry.xattr)
    )


async def attribute_of(
    client: Client, inode: int, name: bytes, caller: Credentials
) -> bytes | None:
    """Return the value of an extended attribute, or None."""
    with ignoring(errno.ENODATA):
        return await client.get_xattr(inode, name, caller)
    return None


class Files:
    """The cluster's files as one user may use them. Errors are `Failure`, as for system calls.

    An instance serves one request, or the whole lifetime of the gateway (`lasts`). In the second
    case each step counts by itself. For several steps that belong together, use `anew`. `keep` says
    for how long the trash has a file that `give_name` replaces.
    """

    is_s3 = False  # whether it may do what `dfs.files.s3_rules` leaves to S3

    def __init__(
        self,
        env: Env,
        client: Client,
        caller: Credentials,
        umask: int = 0o022,
        *,
        lasts: bool = False,
        keep: Keep = Keep.BY_AGE,
    ) -> None:
        self.env, self.client, self.caller, self.umask = env, client, caller, umask
        self.keep = keep
        # If the session ends between steps, the first ones may be lost. None: any session will do.
        self._session = None if lasts else client.begin_steps()

    def anew(self) -> Files:
        """A copy for steps that belong together and begin now."""
        files = Files(self.env, self.client, self.caller, self.umask, keep=self.keep)
        files.is_s3 = self.is_s3
        return files

    def as_s3(self) -> Files:
        """A copy for work that sees to versions and encryption itself."""
        other = copy.copy(self)
        other.is_s3 = True
        return other

    @property
    def s3_rules(self) -> S3Rules:
        return S3Rules(self.client, self.client.root_inode)

    def as_user(self, caller: Credentials) -> Files:
        """A copy that goes on with the same steps on behalf of another user."""
        other = copy.copy(self)
        other.caller = caller
        return other

    async def acting(self, directory: int, want: int) -> Credentials:
        """The user on whose behalf to act in a directory. Raises EACCES."""
        if self.caller.uid:
            require(await self.client.attributes(directory), self.caller, want, b"")
        return self.caller

    async def perform(self, operation: Operation) -> Answer:
        """Carry out a change. It is committed with the following ones."""
        if not self.is_s3:
            await self.s3_rules.check(operation)
        return await self.client.perform(operation, session=self._session)

    async def create_file(self, operation: Create) -> OpenFile:
        """Like `perform`, and the file stays open for writing."""
        if not self.is_s3:
            await self.s3_rules.check(operation)
        return await self.client.create_file(operation)

    async def commit(self) -> None:
        """Return when all changes are committed. Raises Failure if any of them may be lost."""
        await self.client.commit_steps(self._session)

    async def attributes(self, inode: int) -> Attributes:
        return await self.client.attributes(inode)

    async def child(
        self, directory: int, name: bytes, above: Attributes | None = None
    ) -> Attributes | None:
        """The inode with that name, or None. Symlinks are not followed. Raises EACCES, ENOTDIR.

        `above` are the directory's attributes, if the previous step has just returned them.
        """
        if above is None or not may(above, self.caller, EXECUTE):
            await self.acting(directory, EXECUTE)
        with ignoring(errno.ENOENT):
            found = await self.client.lookup(directory, name)
            return await past.found_in(self.client, self.caller, directory, name, found)
        return None

    def listed(
        self, directory: int, prefix: bytes = b"", page: int = PAGE, *, stand_ins: bool = False
    ) -> AsyncIterator[Listed]:
        """Yield the entries whose names are longer than the prefix. No permission is checked."""
        return listed(self.client, directory, prefix, prefix=prefix, page=page, stand_ins=stand_ins)

    async def empty(self, directory: int, but: bytes = b"") -> None:
        """Remove all that is in a directory, at any depth, except the name `but`."""
        async for item in bottom_up(self, await self.attributes(directory), but=but):
            if item.is_folder:
                await self.remove_directory(item.directory, item.name)
            else:
                await self.unlink(item.directory, item.name)

    async def must_remove(self, directory: int, found: Attributes | None = None) -> None:
        """Raise EACCES unless the user may remove names in the directory, and this file's name."""
        caller = await self.acting(directory, CHANGE)
        above = await self.client.attributes(directory)
        if found is not None and sticky_forbids(above, found, caller):
            raise os_failure(errno.EACCES)

    async def change(self, operation: SetAttributes) -> None:
        """Change a file's attributes, and return when that is durable."""
        await self.perform(operation)
        await self.commit()

    async def give(self, inode: int, uid: int, gid: int) -> None:
        """Change the file's owner and group."""
        await self.perform(SetAttributes(inode, ROOT, uid=uid, gid=gid))

    def hidden_name(self) -> bytes:
        """A new hidden name that is not in use."""
        return HIDDEN + b"-" + self.env.random.token(TOKEN_BYTES).hex().encode()

    def temporary_name(self) -> bytes:
        """A hidden name that is a leftover once this session has ended (`dfs.files.leftovers`)."""
        token = self.env.random.token(TOKEN_BYTES).hex().encode()
        return HIDDEN + b"-s%x-%b" % (self.client.session, token)

    async def make_directory(self, parent: int, name: bytes, mode: int = 0o777) -> Attributes:
        """Make a directory. Raises EEXIST."""
        caller = await self.acting(parent, CHANGE)
        answer = await self.perform(MakeDirectory(parent, name, mode, caller, self.umask))
        assert isinstance(answer, Attributes)
        return answer

    async def have_directory(self, parent: int, name: bytes, mode: int = 0o777) -> Attributes:
        """The directory of that name. It is made if it is missing. Raises ENOTDIR."""
        found = await self.child(parent, name)
        if found is None:
            with ignoring(errno.EEXIST):
                return await self.make_directory(parent, name, mode)
            found = await self.child(parent, name)
        if found is None or not stat.S_ISDIR(found.mode):
            raise os_failure(errno.ENOTDIR)
        return found

    async def descend(self, at: int, names: Iterable[bytes], *, make: bool = False) -> int | None:
        """The directory to which these names lead, or None. `make` creates private ones."""
        for name in names:
            found = await (self.have_directory(at, name, 0o700) if make else self.child(at, name))
            if found is None:
                return None
            at = found.inode
        return at

    async def gateway_folder(self, *names: str, shard: int = 0, make: bool = False) -> int | None:
        """Like `descend`, from the `/.dfs-s3` of a shard (S8)."""
        own = self
        if shard not in (0, self.client.shard):  # the inode 1 of a router is that of shard 0
            own = Files(self.env, await self.client.client_in(shard), self.caller, lasts=True)
        top = await own.descend(own.client.root_inode, (HIDDEN,), make=make)
        return None if top is None else await self.descend(top, map(str.encode, names), make=make)

    async def remove_directory(
        self, parent: int, name: bytes, expects: Attributes | None = None
    ) -> bool:
        """Remove a directory. Returns False if it is not empty, or not the expected one."""
        stamp = None if expects is None else (expects.inode, expects.ctime_ns)
        with ignoring(*_STAYS):
            caller = await self.acting(parent, CHANGE)
            await self.perform(RemoveDirectory(parent, name, caller, stamp))
            return True
        return False

    async def create(
        self, directory: int, mode: int = 0o644, name: bytes = b""
    ) -> tuple[bytes, OpenFile]:
        """Create a file with that hidden name, or a new one. `give_name` gives it the final one."""
        name = name or self.hidden_name()
        caller = await self.acting(directory, CHANGE)
        file = await self.create_file(Create(directory, name, mode, True, caller, self.umask))
        if caller is not self.caller:
            await self.give(file.inode, self.caller.uid, self.caller.gid)
        return name, file

    async def touch(self, directory: int, name: bytes) -> bool:
        """Create an empty file. Returns False if the name exists."""
        with ignoring(errno.EEXIST):
            caller = await self.acting(directory, CHANGE)
            await self.perform(Create(directory, name, 0o600, True, caller))
            return True
        return False

    async def finish(self, file: OpenFile, *, sync: bool = True) -> Attributes:
        """Close a written file. With `sync` its data is durable now, or by the next commit."""
        await file.flush()
        if sync and file.is_unsynced:
            await file.sync()
        await file.close()
        return await self.client.attributes(file.inode)

    @contextmanager
    def clearing_up(self, *, patiently: bool = False) -> Iterator[None]:
        """A context for cleaning up after a failure.

        Errors in it are ignored, and it does not take long: the client may be ending, too. What
        is left is removed later. `patiently`: unless the task is cancelled, it may take minutes.
        """
        is_cancelled = trio.current_effective_deadline() == -math.inf
        is_short = is_cancelled or not patiently
        with (
            trio.CancelScope(shield=is_short),
            self.env.clock.move_on_after(DISCARD_S if is_short else DISCARD_TREE_S),
            suppress(Failure, Refusal),
        ):
            yield

    async def discard(self, directory: int, name: bytes, file: OpenFile) -> None:
        """Close a file that is no longer wanted, and remove its name.

        With the name b"" it stays.
        """
        with self.clearing_up():
            if name:
                with suppress(Failure):
                    await self.unlink(directory, name)
            with suppress(Failure):
                await file.close()

    async def give_name(
        self,
        directory: int,
        old: bytes,
        new_directory: int,
        new: bytes,
        *,
        expects: Stamp | None = None,
        exclusive: bool = False,
    ) -> None:
        """Rename a file, and return when that is committed. Raises ESTALE, EEXIST."""
        await self.rename(directory, old, new_directory, new, expects=expects, exclusive=exclusive)
        await self.commit()

    async def rename(
        self,
        directory: int,
        old: bytes,
        new_directory: int,
        new: bytes,
        *,
        expects: Stamp | None = None,
        exclusive: bool = False,
    ) -> None:
        """Like `give_name`, but it is committed with the following changes."""
        flags = int(RenameFlags.NOREPLACE if exclusive else RenameFlags.NONE)
        caller = await self.acting(new_directory, CHANGE)
        await self.perform(
            Rename(
                parent=directory,
                name=old,
                new_parent=new_directory,
                new_name=new,
                flags=flags,
                caller=caller,
                expects=expects,
                keep=int(self.keep),
            )
        )

    async def show(self, directory: int, hidden: bytes, name: bytes) -> None:
        """Give a hidden file a free name.

        It is committed with the following changes. Raises EEXIST.
        """
        await self.rename(directory, hidden, directory, name, exclusive=True)

    async def unlink(self, directory: int, name: bytes, expects: Stamp | None = None) -> bool:
        """Remove a file. Returns whether it existed. Raises ESTALE."""
        with ignoring(errno.ENOENT):
            caller = await self.acting(directory, CHANGE)
            # A client of S3 may have listed the name at another gateway.
            listed = 0 if name.startswith(HIDDEN) else ALL_LISTED
            await self.perform(
                Unlink(directory, name, caller, expects, listed=listed, is_final=True)
            )
            return True
        return False

    async def link(self, inode: int, directory: int, name: bytes) -> None:
        """Add a name for the file. Raises EEXIST, EXDEV."""
        caller = await self.acting(directory, CHANGE)
        await self.perform(MakeLink(inode, directory, name, caller))

    async def open(self, inode: int) -> OpenFile:
        """Open a file for reading. Raises EACCES, ENOENT."""
        await self._must_read(inode)
        return await self.client.open_file(inode, self.caller, write=False)

    async def contents(self, inode: int) -> bytes | None:
        """All bytes of a small file if they are cached, else None. Raises EACCES, ENOENT."""
        await self._must_read(inode)
        return self.client.known_contents(inode)

    async def _must_read(self, inode: int) -> None:
        found = await past.as_now(self.client, self.caller, await self.client.attributes(inode))
        require(found, self.caller, READ, b"")

    async def read_all(self, inode: int) -> bytes:
        """The bytes of a small file."""
        file = await self.open(inode)
        try:
            return b"".join([bytes(piece) async for piece in pieces(file, 0, file.size_bytes)])
        finally:
            await file.close()


async def pieces(file: OpenFile, start: int, stop: int) -> AsyncIterator[Buffer]:
    """The bytes of a file from `start` to `stop`, or to its present end."""
    while start < stop:
        piece = await file.read(start, min(READ_BYTES, stop - start))
        if not len(piece):
            return
        start += len(piece)
        yield piece
