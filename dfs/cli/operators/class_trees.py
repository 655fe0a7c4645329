"""Sets the storage class of existing trees, and has them packed.

Both keep no state, so if they end early, repeating the command finishes the work. A directory gets
its class before it is listed, so files that are created meanwhile inherit the new one.
"""

import errno
import signal
import stat
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import trio

from dfs.admin.storage_classes import name_of
from dfs.cli import output
from dfs.cli.operators import class_versions
from dfs.cli.outcome import Outcome
from dfs.cli.target import CommandSession
from dfs.client import Client, classes
from dfs.client.shards import places
from dfs.client.tree import Tree, join, naming
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages.classes import INODES_MAX, Classes, Remaining, Unapplied
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of
from dfs.tasks.depth_first import DepthFirst
from dfs.tasks.parallel import for_each

SET_AT_ONCE = 64  # files
SHARED = (
    "its data stays in class {}, shared with a file elsewhere, in the trash or in a snapshot:"
    " give both one class, erase the other, or copy this one with `cp --reflink=never`"
)
WRITTEN = "it was written meanwhile, and some of its data lacks the class's key: apply again"
ON_MASTERS = "it stays unencrypted on the masters: upgrade the cluster, then run `dfs class apply`"
PLAIN = "small files of a class with a key stay unencrypted"

Found = tuple[bytes, Attributes]


async def _walk(tree: Tree, top: Found, outcome: Outcome) -> AsyncIterator[Found]:
    """Yield everything at and below `top`. A directory is listed after it was yielded.

    Volumes of other shards are left out: see `_parts`.
    """

    async def entries(above: Found) -> AsyncIterator[Found]:
        path, directory = above
        try:
            async for entry in tree.entries(directory, path):
                if shard_of(entry.attributes.inode) == shard_of(directory.inode):
                    yield join(path, entry.name), entry.attributes
        except Failure as failure:
            if failure.errno != errno.ENOENT:  # otherwise it was removed meanwhile
                outcome.fail(failure)

    yield top
    async for found in DepthFirst(top, entries, lambda one: stat.S_ISDIR(one[1].mode)):
        yield found


async def _parts(session: CommandSession, top: Found, outcome: Outcome) -> dict[int, list[Found]]:
    """Return the top of a tree and the volumes of other shards in it, by shard."""
    parts = {shard_of(top[1].inode): [top]}
    below = await places.junctions_below(session.client, top[1].inode)
    paths = (await places.Places.of(session.client)).paths if below else {}
    for path in filter(None, (paths.get(junction.root) for junction in below)):
        try:
            root = await session.tree.find(path)
            parts.setdefault(shard_of(root.inode), []).append((path, root))
        except Failure as failure:
            outcome.fail(failure)
    return parts


async def _old_versions(
    session: CommandSession, directories: list[Found], shard: int, outcome: Outcome
) -> AsyncIterator[Found]:
    """Yield the old S3 versions in those of the directories that lie in the shard."""
    for directory in (one for one in directories if shard_of(one[1].inode) == shard):
        async for found in _walk(Tree(session.client, ROOT), directory, outcome):
            if stat.S_ISREG(found[1].mode) and found[1].size_bytes:
                yield found


async def set_class(
    session: CommandSession,
    path: bytes,
    number: int,
    outcome: Outcome,
    *,
    recursive: bool,
    home: int | None = None,
    force: bool = False,
) -> None:
    """Give one path the class that has this number in shard 0. Failures go to `outcome`.

    With a `home`, only regular files change, as if idleness had moved them out of that class.
    Without `force`, what would lose its key stays as it is, and counts as one failure.
    """
    client = session.client
    try:
        path = await class_versions.real_path(session, path)
        top = await session.tree.find(path)
        parts = {shard_of(top.inode): [(path, top)]}
        if recursive:
            parts = await _parts(session, (path, top), outcome)
        numbers = {shard: await _number_in(client, number, shard) for shard in parts}
        homes = {s: await _number_in(client, home, s) for s in parts if home is not None}
    except Failure as failure:
        outcome.fail(failure)
        return
    has_key = key_of(number) and (home is None or key_of(home))
    setting = _Setting(session, outcome, spares_keys=not (has_key or force))
    for shard, tops in parts.items():
        set_some = setting.of_trees if recursive else setting.of_all
        await set_some(tops, numbers[shard], homes.get(shard))
    if recursive or stat.S_ISREG(top.mode):
        directories = await class_versions.directories(session, path)
        for shard, own in numbers.items():
            async for found in _old_versions(session, directories, shard, outcome):
                if key_of(found[1].storage_class) != key_of(own):  # else S3's own choice stays
                    await setting.of_all([found], own)
    setting.name_spared()


async def _number_in(client: Client, number: int, shard: int) -> int:
    if client is client.first_client or not shard:
        return number
    name = (await classes.names(client.first_client))[number]
    return await classes.number_of(await client.client_in(shard), name)


class _Setting:
    """One `set_class`. With `spares_keys` it passes over all that has a class with a key."""

    def __init__(self, session: CommandSession, outcome: Outcome, *, spares_keys: bool) -> None:
        self._session, self._outcome, self._spares_keys = session, outcome, spares_keys
        self._spared, self._first_spared = 0, b""

    async def of_trees(self, tops: list[Found], number: int, home: int | None) -> None:
        """Like `of_all`, with all that is below them."""
        batch = []
        for top in tops:
            async for found in _walk(self._session.tree, top, self._outcome):
                batch.append(found)
                if len(batch) == SET_AT_ONCE or stat.S_ISDIR(found[1].mode):
                    await self.of_all(batch, number, home)
                    batch = []
        await self.of_all(batch, number, home)

    async def of_all(self, batch: list[Found], number: int, home: int | None = None) -> None:
        session, failures = self._session, list[Failure]()

        async def set_one(path: bytes, inode: int) -> None:
            try:
                with ignoring(errno.ENOENT):
                    how = inode, number, session.caller, home
                    is_record = class_versions.is_record(path)
                    with naming(path):
                        await classes.set_class(session.client, *how, is_record=is_record)
                    is_secret = key_of(number) and not is_record
                    if is_secret and await classes.is_with_masters(session.client, inode):
                        raise _on_masters(path)
                    self._outcome.succeed()
            except Failure as failure:
                failures.append(failure)

        async with trio.open_nursery() as nursery:
            for path, found in batch:
                if home is not None and not stat.S_ISREG(found.mode):
                    continue
                if self._spares_keys and key_of(found.storage_class):
                    self._spared, self._first_spared = self._spared + 1, self._first_spared or path
                else:
                    nursery.start_soon(set_one, path, found.inode)
        for failure in failures:
            self._outcome.fail(failure)

    def name_spared(self) -> None:
        if self._spared:
            more = f" and {self._spared - 1:,} more" * (self._spared > 1)
            text = f"{quoted(self._first_spared)}{more}: not changed, since the data would lose its"
            text += " key and be stored unencrypted; --force does that"
            self._outcome.fail(Failure(Code.ERRNO, text, errno=errno.EPERM))


async def apply(session: CommandSession, path: bytes, outcome: Outcome) -> set[int] | None:
    """Bring a tree into the form of its classes. Returns their numbers; None for the root.

    The numbers are those of shard 0. Each file whose data stays in another class is a failure in
    `outcome`, and so are snapshots and the trash if they keep encrypted files in plain text.
    """
    path = await class_versions.real_path(session, path)
    top, names = await session.tree.find(path), set[str]()
    is_root = top.inode == session.client.root_inode
    parts = await _parts(session, (path, top), outcome)
    versions = [] if is_root else await class_versions.directories(session, path)
    for shard in session.client.shards if is_root else parts:
        client = await session.client.client_in(shard)
        if any(one.key for one in (await classes.listed(client)).classes):
            for one in parts.get(shard, ()):
                await _encrypt_small_files(client, _walk(session.tree, one, outcome), outcome)
            old_versions = _old_versions(session, versions, shard, outcome)
            await _encrypt_small_files(client, old_versions, outcome)
        # These signals take effect afterwards, when the snapshot is removed again.
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            await classes.freeze(client)
        known = await classes.listed(client)
        applying = _Applying(session, client, known, outcome)
        if is_root:
            await applying.to_everything(parts.get(shard, []))
        else:
            for one in parts[shard]:
                await applying.to_files(_walk(session.tree, one, outcome))
            await applying.to_files(_old_versions(session, versions, shard, outcome))
        applying.name_plain_past(f"shard {shard}: " * (len(session.client.shards) > 1))
        await applying.warn_of_other_keys()
        names.update(name_of(known.classes, number).lower() for number in sorted(applying.numbers))
    everywhere = await classes.names(session.client)
    return None if is_root else {n for n, name in everywhere.items() if name.lower() in names}


def _on_masters(path: bytes) -> Failure:
    return Failure(Code.ERRNO, f"{quoted(path)}: {ON_MASTERS}", errno=errno.EBUSY)


async def _encrypt_small_files(
    client: Client, entries: AsyncIterator[Found], outcome: Outcome
) -> None:
    """Move the files from the masters that were small before their class had a key."""

    async def encrypt(found: Found) -> None:
        try:
            with ignoring(errno.ENOENT):
                with naming(found[0]):
                    is_encrypted = await classes.encrypt_contents(client, found[1].inode)
                if not is_encrypted:
                    raise _on_masters(found[0])
        except Failure as failure:
            outcome.fail(failure)

    batch = []
    async for path, file in entries:
        may_be_small = 0 < file.allocated_bytes <= CONTENTS_MAX_BYTES
        if may_be_small and key_of(file.storage_class) and not class_versions.is_record(path):
            batch.append((path, file))
        if len(batch) == SET_AT_ONCE:
            await for_each(batch, encrypt)
            batch.clear()
    await for_each(batch, encrypt)


class _Applying:
    """One `apply` in one shard, and what it has to say about data that it could not change."""

    def __init__(
        self, session: CommandSession, client: Client, known: Classes, outcome: Outcome
    ) -> None:
        self._session, self._client = session, client
        self._known = known
        self._outcome = outcome
        self._files = 0
        self._historic: tuple[int, ...] = ()
        self._plain_snapshots: dict[bytes, None] = {}
        self._plain_trash = False
        self.numbers: set[int] = set()  # the classes of the files

    async def to_everything(self, tops: list[Found]) -> None:
        with progress("applying", "chunk") as show:
            left = await classes.apply(self._client, None, show)
        self._outcome.succeed()
        self.numbers.update(one.number for one in self._known.classes)
        reasons = self._reasons(left)
        for top in tops if reasons else ():
            async for path, found in _walk(self._session.tree, top, self._outcome):
                if found.inode in reasons:
                    self._fail(quoted(path), reasons.pop(found.inode))
        for inode, reason in reasons.items():
            self._fail(f"inode {inode}", reason)

    async def to_files(self, entries: AsyncIterator[Found]) -> None:
        batch: dict[int, bytes] = {}  # paths by inode
        async for path, found in entries:
            if not stat.S_ISREG(found.mode):
                continue
            self.numbers.add(found.storage_class)
            batch[found.inode] = path
            if len(batch) == INODES_MAX:
                await self._to_batch(batch)
                batch = {}
        if batch:
            await self._to_batch(batch)

    async def _to_batch(self, paths: dict[int, bytes]) -> None:
        first = self._files + 1
        self._files += len(paths)
        with progress(f"files {first} to {self._files}", "chunk") as show:
            left = await classes.apply(self._client, list(paths), show)
        reasons = self._reasons(left)
        for inode, path in paths.items():
            if inode in reasons:
                self._fail(quoted(path), reasons[inode])
            else:
                self._outcome.succeed()

    def _reasons(self, left: Unapplied) -> dict[int, str]:
        self._historic = left.historic
        self._plain_snapshots |= dict.fromkeys(left.plain_snapshots)
        self._plain_trash |= left.plain_trash
        reasons = dict.fromkeys(left.written, WRITTEN)
        for inode, number in left.shared:
            reasons[inode] = SHARED.format(name_of(self._known.classes, number))
        return reasons

    def _fail(self, name: str, reason: str) -> None:
        self._outcome.fail(Failure(Code.ERRNO, f"{name}: {reason}", errno=errno.EBUSY))

    def name_plain_past(self, label: str) -> None:
        """Fail for all that keeps small files from before they were encrypted."""
        places = []
        if names := [quoted(name) for name in self._plain_snapshots if name]:
            places.append(f"in snapshots; `dfs snapshot remove` these: {' '.join(names)}")
        if b"" in self._plain_snapshots:
            places.append("in a mark of the mirror; apply again when the mirror has caught up")
        if self._plain_trash:
            places.append("in the trash; remove them with `dfs trash empty`")
        for place in places:
            self._outcome.fail(Failure(Code.ERRNO, f"{label}{PLAIN} {place}", errno=errno.EBUSY))

    async def warn_of_other_keys(self) -> None:
        """Say where data of encrypted files may still lie without their key."""
        keys = {key_of(number) for number in self.numbers} - {0}
        if not keys:
            return
        known = await classes.listed(self._client, counts=True)
        for one, use in zip(known.classes, known.uses, strict=True):
            if keys == {key_of(one.number)}:
                continue
            if one.number in self._historic:
                text = f"snapshots or the trash have data in class {one.name}"
                output.remark(f"note: {text}; files that were removed or replaced stay in it")
            if use.dead_bytes:
                text = f"class {one.name} has dead data, perhaps of these files"
                output.remark(f"note: {text}; `dfs class compact {one.name}` erases it")


@contextmanager
def progress(doing: str, noun: str) -> Iterator[classes.Progress]:
    """Show what is left: in place on a terminal, and otherwise a line for each tenth."""
    is_terminal, most, shown_tenths, problem = sys.stderr.isatty(), 0, -1, ""

    def show(left: Remaining) -> None:
        nonlocal most, shown_tenths, problem
        if left.problem and left.problem != problem:
            _erase(is_terminal)
            output.remark(f"warning: {left.problem}; trying again")
        most, problem = max(most, left.bytes), left.problem
        if not left.bytes:  # the leader is still counting, or has finished
            return
        text = f"{doing}: {output.counted(left.count, noun)} with"
        text += f" {output.human_bytes(left.bytes)} to go"
        tenths = 10 * (most - left.bytes) // most
        if is_terminal:
            _erase(is_terminal, then=text)
        elif tenths > shown_tenths:
            shown_tenths = tenths
            output.remark(text)

    try:
        yield show
    finally:
        _erase(is_terminal)


def _erase(is_terminal: bool, then: str = "") -> None:
    if is_terminal:
        sys.stderr.write(f"\r\x1b[K{then}")
        sys.stderr.flush()
