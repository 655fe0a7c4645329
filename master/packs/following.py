"""Lets chunks follow their files: into the files' class, and to the files' length.

A copy or a restore takes over chunks of another class. They cannot follow while the source needs
them (`master.state.packs.inode_classes`), and nothing in the state changes on their behalf when it
ceases to. So a walk through the extents finds them. If a chunk has several users, a second walk
collects them all. The chunk then follows if they agree:
- It takes the class that all their files have now. A file that only snapshots have keeps it back.
- It loses the tail that all of them have truncated (`master.state.chunks.chunk_tails`).

Earlier contents in snapshots follow their file only to another key. What cannot follow is reported.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ReadTable
from dfs.messages.classes import INODES_MAX, NEVER
from dfs.rules.namespace.records import key_number
from dfs.rules.namespace.storage_classes import key_of
from master.packs.census import Rules
from master.packs.chunk_uses import Use, walk_uses
from master.packs.jobs import Jobs
from master.packs.walks import PAGE
from master.shared import Shared
from master.state import queries
from master.state.chunks import chunk_tails
from master.state.packs import inode_classes, pack_rows
from master.state.packs.pack_commands import ChunkClass, CutTail, FollowClasses, SetChunkClasses
from master.state.records import Chunk

KEY_BYTES = chunk_tails.EXTENT_KEY_BYTES
CHUNKS_MAX = 65_536  # whose users one walk collects, and of `Followed.wasteful`
FAILURES_MAX = 4  # to read recipes of one class, after which a walk leaves its tails alone
POSITIONS_MAX = 4096  # a chunk with more extents keeps its tail


@dataclass(slots=True)
class Followed:
    """What a walk has left as it is."""

    # Some files, each with the class in which other users keep a part of its data.
    shared: dict[int, int] = field(default_factory=dict)
    # Some files that were written since the last snapshot, and still borrow from another key.
    written: dict[int, None] = field(default_factory=dict)
    # By class with a key: the chunks of its files that are kept under another key, or none.
    exposed: Counter[int] = field(default_factory=Counter)
    # The classes of the data that snapshots or the trash have.
    historic: dict[int, None] = field(default_factory=dict)
    # Chunks that keep truncated or overwritten data in packs, with the class of those packs.
    wasteful: dict[int, int] = field(default_factory=dict)
    # By class: the extents of a loaded dump that need a tail which has been erased since.
    lost: Counter[int] = field(default_factory=Counter)
    # By class: why a tail could not be cut.
    problems: dict[int, str] = field(default_factory=dict)


@dataclass(slots=True)
class _Users:
    """The users of one chunk."""

    should_move: bool = False  # whether one of them wants it in another class
    files: dict[int, int] = field(default_factory=dict)  # those with a name, and their classes
    classes: dict[int, None] = field(default_factory=dict)  # of all users
    references: int = 0
    overlays: set[int] = field(default_factory=set)
    truncated: list[bytes] = field(default_factory=list)  # positions of extents


async def follow(
    shared: Shared,
    jobs: Jobs,
    inodes: tuple[int, ...] | None = None,
    observers: Sequence[Callable[[Use], None]] = (),
) -> Followed:
    """Look at the chunks of these files, or of all. Raises Failure.

    `observers` see each extent, too, which saves them a walk of their own.
    """
    following = _Following(shared, jobs)

    async def visit(use: Use) -> None:
        for observe in observers:
            observe(use)
        await following.visit(use)

    await walk_uses(shared, visit, inodes)
    await following.commit_own()
    await following.decide()
    return following.found


def chunks_in_class(use: Use, rules: Rules) -> Iterator[Chunk]:
    """Yield the chunks of an extent to which its file's class applies.

    Packing an overlay frees it of its bases. In a class that never packs, they are unpacked.
    """
    one = None if use.inode is None else rules.classes.get(use.inode.storage_class)
    if one is None:
        return
    if use.is_past:
        if one.key and key_of(use.chunk.stored_class) != key_of(one.number):
            yield use.chunk
        return
    yield use.chunk
    if one.after_s == NEVER:
        yield from (base for base in use.bases if base.packing is not None)


class _Following:
    """One walk."""

    def __init__(self, shared: Shared, jobs: Jobs) -> None:
        self._shared = shared
        self._jobs = jobs
        self._rules = Rules(shared)
        self._own: list[tuple[int, int]] = []  # for `FollowClasses`
        self._undecided: dict[int, _Users] = {}  # by handle
        self._failures = Counter[int]()  # by class
        self.found = Followed()

    async def visit(self, use: Use) -> None:
        self._observe(use)
        for chunk in chunks_in_class(use, self._rules):
            self._compare_classes(use, chunk)
        if self._is_truncated(use):
            self._undecided.setdefault(use.chunk.handle, _Users())
        if len(self._own) >= PAGE:
            await self.commit_own()
        if len(self._undecided) >= CHUNKS_MAX:
            await self.decide()

    def _compare_classes(self, use: Use, chunk: Chunk) -> None:
        inode = use.inode
        if inode is None or chunk.storage_class == inode.storage_class:
            return
        is_direct = chunk is use.chunk and not use.is_past
        lacks_key = key_of(inode.storage_class) not in (0, key_of(chunk.storage_class))
        if is_direct and chunk.inode == inode.number and not (chunk.shared or lacks_key):
            return  # a recovery has found it in a class that the file got after the dump
        if is_direct and inode_classes.may_follow(chunk, inode.number, inode.storage_class):
            self._own.append((inode.number, key_number(use.position, 8)))
            return
        users = self._undecided.setdefault(chunk.handle, _Users())
        users.should_move = True
        if use.is_current and len(users.files) < INODES_MAX:
            users.files[inode.number] = inode.storage_class

    def _is_truncated(self, use: Use) -> bool:
        """Whether the extent may end before its packed chunk does."""
        chunk = use.chunk
        if not use.extent.cut_bytes or chunk.packing is None or chunk.borrowers:
            return False
        return use.extent.cut_bytes < (chunk.cut_bytes or chunk.length_bytes or CHUNK_BYTES)

    def _observe(self, use: Use) -> None:
        chunk, found = use.chunk, self.found
        if not use.is_current:
            found.historic[chunk.storage_class] = None
        if not chunk.reaches(use.extent.cut_bytes):
            found.lost[chunk.storage_class] += 1
        if chunk.has_tail:
            self._note_waste(chunk, kept_in=chunk)
        is_new = use.is_current and chunk.handle >= self._rules.frontier
        for base in use.bases:
            if not base.reaches(dict(chunk.bases)[base.handle].bit_length() * BLOCK_BYTES):
                found.lost[chunk.storage_class] += 1
            if not base.references:
                self._note_waste(chunk, kept_in=base)
            has_other_key = key_of(base.stored_class) != key_of(chunk.storage_class)
            if is_new and has_other_key and len(found.written) < INODES_MAX:
                found.written[key_number(use.position)] = None

    def _note_waste(self, chunk: Chunk, kept_in: Chunk) -> None:
        if kept_in.packing is not None and len(self.found.wasteful) < CHUNKS_MAX:
            self.found.wasteful[chunk.handle] = kept_in.packing.storage_class

    async def commit_own(self) -> None:
        extents = tuple(self._own)
        self._own.clear()
        if extents:
            await self._propose(FollowClasses(extents))

    async def _propose(self, command: object) -> None:
        if self._jobs.queue.may_work():
            await self._jobs.propose(command)

    # -- chunks about which all their users decide

    async def decide(self) -> None:
        """Collect the users of the undecided chunks, and commit what they agree on."""
        try:
            if self._undecided:
                await walk_uses(self._shared, self._collect)
                await self._commit_classes()
            for count, (handle, users) in enumerate(self._undecided.items(), 1):
                if 0 < len(users.truncated) == users.references:
                    await self._cut_tail(handle, tuple(users.truncated))
                self._report(handle, users)
                if not count % PAGE:
                    await self._shared.env.clock.sleep(0)
        finally:
            self._undecided.clear()

    async def _collect(self, use: Use) -> None:
        for chunk in (use.chunk, *use.bases):
            users = self._undecided.get(chunk.handle)
            if users is None:
                continue
            users.classes[(use.inode or chunk).storage_class] = None
            if chunk is not use.chunk:
                users.overlays.add(use.chunk.handle)
                continue
            users.references += 1
            if self._is_truncated(use) and len(users.truncated) < POSITIONS_MAX:
                users.truncated.append(use.position)

    async def _commit_classes(self) -> None:
        agreed = [
            ChunkClass(handle, next(iter(users.classes)), users.references, len(users.overlays))
            for handle, users in self._undecided.items()
            if users.should_move and len(users.classes) == 1
        ]
        for at in range(0, len(agreed), PAGE):
            await self._propose(SetChunkClasses(tuple(agreed[at : at + PAGE])))

    async def _cut_tail(self, handle: int, positions: tuple[bytes, ...]) -> None:
        """Many pending truncations are at a chunk's very end, which only its recipe knows."""
        chunk = queries.readable_chunk(self._shared.tables, handle)
        packing = chunk.packing if chunk else None
        pack = pack_rows.find(self._shared.tables, packing.pack) if packing else None
        if packing is None or pack is None or self._failures[pack.storage_class] >= FAILURES_MAX:
            return
        try:
            worker = self._jobs.worker((pack.body.bucket,))
            table = await self._jobs.order(worker, ReadTable(handle, 0, packing[:2]))
        except Failure as failure:
            self._failures[pack.storage_class] += 1
            why = f"the truncated end of chunk {handle:x} is not erased: {failure.message}"
            self.found.problems[pack.storage_class] = why
        else:
            await self._propose(CutTail(handle, positions, table.length_bytes))

    def _report(self, handle: int, users: _Users) -> None:
        chunk = queries.readable_chunk(self._shared.tables, handle)
        if chunk is None:
            return
        if chunk.has_tail:
            self._note_waste(chunk, kept_in=chunk)
        for inode, number in users.files.items():
            if number != chunk.storage_class and len(self.found.shared) < INODES_MAX:
                self.found.shared[inode] = chunk.storage_class
            if key_of(number) not in (0, key_of(chunk.storage_class)):
                self.found.exposed[number] += 1
