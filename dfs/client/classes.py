"""Storage classes as a client manages them: it lists and defines them, and has packing done now.

Applying and compacting are requests that the client repeats until nothing is left. So they go on
under a new leader, and end with the client.
"""

import errno
import re
import stat
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from msgspec.structs import replace

from dfs.client import snapshots
from dfs.client.client import Client
from dfs.errors import Code, Failure, ignoring
from dfs.messages.classes import (
    ApplyClasses,
    ClassDefined,
    Classes,
    CompactClasses,
    DefineClass,
    ListClasses,
    Remaining,
    StorageClass,
    Unapplied,
)
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Answer, ClassSet
from dfs.messages.operations import Operation, SetClass
from dfs.messages.rows import Wanted
from dfs.net.rpc.codec import Message
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace import queries
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of, takes_back, when_restored

AGAIN_S = 0.25
STUCK_S = 60.0  # without progress, while jobs fail
_AMOUNTS = ("plain_bytes", "waiting_bytes", "packed_bytes", "stored_bytes", "dead_bytes", "packs")
_FREEZING = re.compile(rb"class-apply-[0-9a-f]{8}")

Progress = Callable[[Remaining], None]


async def listed(client: Client, *, counts: bool = False) -> Classes:
    found: Classes = await _call(client, ListClasses(counts))
    return found


async def names(client: Client) -> dict[int, str]:
    """Return the names of the classes by number."""
    found = (await listed(client)).classes
    return {one.number: one.name for one in found}


class Names:
    """Finds the names of files' classes. Each shard is asked once."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known: dict[int, dict[int, str]] = {}

    async def of(self, file: Attributes) -> str | None:
        """Return None in a cluster that has no classes yet."""
        shard = await self._client.client_of(file.inode)
        if shard.shard not in self._known:
            self._known[shard.shard] = await names(shard)
        known = self._known[shard.shard]
        return known.get(file.storage_class, str(file.storage_class)) if known else None


async def number_in(client: Client, like: Attributes, shard: int) -> int:
    """Return the number that the inode's class has in that shard. Each numbers its own."""
    return await translated(client, like.storage_class, shard_of(like.inode), shard)


async def translated(client: Client, number: int, source: int, shard: int) -> int:
    """Like `number_in`, for a class with that number in the shard `source`."""
    if client.first_client is client or source == shard:
        return number
    name = (await names(await client.client_in(source)))[number]
    return await number_of(await client.client_in(shard), name)


async def protection_in(client: Client, like: Attributes, shard: int) -> int:
    """Like `number_in` for a class that has a key; 0 for any other."""
    return await number_in(client, like, shard) if key_of(like.storage_class) else 0


async def home_of(client: Client, file: Attributes) -> int | None:
    """Return the class out of which idleness has moved a file, if any."""
    if not stat.S_ISREG(file.mode):
        return None
    shard = await client.client_of(file.inode)
    with ignoring(errno.ENOENT):
        question = partial(queries.inode_record, number=file.inode)
        return (await shard.shared.rows.ask(question, Wanted(file.inode))).home_class
    return None


async def for_replacement(client: Client, old: Attributes) -> int:
    """Return the class of a file that replaces this one. A save is a return, if allowed."""
    number = None if client.rights is not None else await home_of(client, old)
    if number is not None:
        for home in (await listed(await client.client_of(old.inode))).classes:
            if home.number == number and takes_back(home, old.storage_class):
                return number
    return old.storage_class


async def keep_home(client: Client, like: Attributes, made: Attributes) -> None:
    """Let a copy that has got the class of `like` return as that would.

    `made` is the copy as it was created, with its directory's class.
    """
    home = None if client.rights is not None else await home_of(client, like)
    if home is None:
        return
    shard = shard_of(made.inode)
    home = await translated(client, home, shard_of(like.inode), shard)
    own = (await client.attributes(made.inode)).storage_class
    keeps_key = when_restored(home, made.storage_class) == home
    if keeps_key and own == await number_in(client, like, shard):
        await set_class(client, made.inode, own, ROOT, home)


async def number_of(client: Client, name: str) -> int:
    """Return the number of a class in the client's shard. Raises Failure(CONFIG)."""
    for number, known in (await names(client)).items():
        if known.lower() == name.lower():
            return number
    raise Failure(Code.CONFIG, f"shard {client.shard} lacks the class {name}: run `dfs shard sync`")


async def summed(client: Client) -> Classes:
    """Like `listed` with counts. What all shards hold is added up by the classes' names."""
    first, *others = [await listed(one, counts=True) for one in await client.clients()]
    uses = {one.name.lower(): use for one, use in zip(first.classes, first.uses, strict=True)}
    for known in others:
        for one, use in zip(known.classes, known.uses, strict=True):
            if (so_far := uses.get(one.name.lower())) is not None:
                sums = {field: getattr(so_far, field) + getattr(use, field) for field in _AMOUNTS}
                uses[one.name.lower()] = replace(
                    so_far, problem=so_far.problem or use.problem, **sums
                )
    return replace(first, uses=tuple(uses.values()))


async def define(
    client: Client, one: StorageClass, caller: Credentials, *, creates: bool, force: bool = False
) -> ClassDefined:
    request = DefineClass(one, creates, caller, force, knows_returns=True)
    defined: ClassDefined = await _call(client, request)
    return defined


class Performer(Protocol):
    """A client, or a mount's backend."""

    async def perform(self, operation: Operation) -> Answer: ...


async def set_class(
    client: Performer,
    inode: int,
    number: int,
    caller: Credentials,
    home_class: int | None = None,
    *,
    is_record: bool = False,
) -> None:
    """Give an inode and its data a class. If this ends early, repeating it finishes the work.

    A small file moves to a chunk if the class has a key, unless it `is_record` of a service.
    """
    first_index = 0
    while True:
        answer = await client.perform(SetClass(inode, number, caller, first_index, home_class))
        assert isinstance(answer, ClassSet), answer
        if not (first_index := answer.next_index):
            break
    if key_of(number) and isinstance(client, Client) and not is_record:
        await encrypt_contents(client, inode)


async def is_with_masters(client: Client, inode: int) -> bool:
    """Whether the masters store bytes of the file."""
    shard = await client.client_of(inode)
    row = await shard.shared.rows.ask(partial(queries.inode_record, number=inode), Wanted(inode))
    return bool(row.contents and row.size_bytes)


async def encrypt_contents(client: Client, inode: int) -> bool:
    """Move a small file whose class has a key from the masters to a chunk.

    Returns False if it stays, since the cluster's upgrade is not over.
    """
    if not await is_with_masters(client, inode):
        return True
    shard = await client.client_of(inode)
    file = await shard.open_file(inode, ROOT, write=False)
    try:
        await file.encrypt_contents()
    finally:
        await file.close()
    return shard.shared.sessions.level >= ENCRYPTED_REPLICAS


async def freeze(client: Client) -> None:
    """Make all present chunks ready for packing, by a snapshot that is removed at once.

    Those that killed callers have left are removed too.
    """
    name = b"class-apply-" + client.shared.env.random.token(4).hex().encode()
    await snapshots.create(client, name)
    for one in (await snapshots.listed(client)).snapshots:
        if _FREEZING.fullmatch(one.name):
            with ignoring(errno.ENOENT):  # another caller was faster
                await snapshots.remove(client, one)


async def apply(
    client: Client, inodes: Sequence[int] | None, on_progress: Progress = lambda _: None
) -> Unapplied:
    """Return when the frozen chunks of these files, or with None all, have their classes' form.

    Packing an overlay releases its bases, which may then follow other files. So after any work
    there is a second pass.
    """
    some = tuple(inodes or ())
    firsts: list[Remaining] = []  # the first answer of each pass

    def note(left: Remaining) -> None:
        if left.unapplied is not None:
            firsts.append(left)
        on_progress(left)

    def request(below: int) -> ApplyClasses:
        return ApplyClasses(some, inodes is None, below)

    await _repeat(client, request, note)
    if firsts[0].count:
        await _repeat(client, request, note)
    return firsts[-1].unapplied or Unapplied()


async def compact(
    client: Client, numbers: Sequence[int], on_progress: Progress = lambda _: None
) -> Remaining:
    """Return when the packs of these classes have no dead items, and their present code.

    The result has a `problem` if that cannot be done for now, and the `keepers` of removed data.
    """
    return await _repeat(client, lambda below: CompactClasses(tuple(numbers), below), on_progress)


async def _repeat(
    client: Client, ask: Callable[[int], Message], on_progress: Progress
) -> Remaining:
    """Raises Failure UNAVAILABLE if jobs fail and nothing moves."""
    clock = client.shared.env.clock
    before = Remaining(-1, 0, 0)
    since = clock.monotonic()
    while True:
        left: Remaining = await _call(client, ask(before.below))
        on_progress(left)
        if not left.count:
            return left
        if left.count != before.count or not left.problem:
            since = clock.monotonic()
        elif clock.monotonic() > since + STUCK_S:
            raise Failure(Code.UNAVAILABLE, left.problem)
        before = left
        await clock.sleep(AGAIN_S)


async def _call(client: Client, message: Message) -> Any:
    return await client.cluster_call(message, may_last=True)
