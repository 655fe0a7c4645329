"""The commands of the log about classes and packs, from level 4 on. Wire ids 570 to 599, 601.

`master.state.packs.packing` applies them. The leader decides on a state that may be a moment old,
so each command names what it relies on, and is skipped or refused if that has changed.
"""

from dfs.messages.classes import StorageClass
from dfs.messages.packs import Body, FoundBody, NewBody, PackedChunk
from dfs.net.rpc.codec import Message
from master.state.commands import Adoption


class ChosenBody(Message, tag=586):
    """A body that a search has found, its items, and how many `copies` it should have if whole."""

    found: FoundBody
    items: bytes
    copies: int


class NoteLeftovers(Message, tag=581):
    """A search has found these replicas and objects, which no pack has. Answers Done.

    They are recorded for deletion, and the next handle rises above them. `bodies` are their labels.
    """

    bodies: tuple[FoundBody, ...]
    replicas: tuple[tuple[int, int], ...]
    objects: tuple[tuple[str, int], ...] = ()


class AdoptBody(Message, tag=582):
    """Give a pack another body or other parts, if it still has the `old` ones. Answers Done."""

    old: Body
    new: ChosenBody


class AdoptPacked(Message, tag=583):
    """Give chunks these recipes, each if it still has the version before it. Answers Done.

    The packs and the class that they need are created, unless they exist.
    """

    definition: StorageClass
    bodies: tuple[ChosenBody, ...]
    chunks: tuple[tuple[int, PackedChunk], ...]


class AdoptUnpacked(Message, tag=584):
    """These replicas have all blocks of their chunks, which drop recipe and map. Answers Done."""

    adoptions: tuple[Adoption, ...]
    copies: int
    # Handle and length of those whose end is erased. Only a cluster of level 10 has made any.
    cuts: tuple[tuple[int, int], ...] = ()


class EndSearch(Message, tag=585):
    """Remove up to `limit` rows of found bodies; without any, end the search. Answers Done."""

    limit: int


class PutClass(Message, tag=570):
    """Store a new or changed class. Answers Done."""

    storage_class: StorageClass


class PlanReplicas(Message, tag=571):
    """Record replicas (server and handle) and bodies in buckets for deletion. Answers Done.

    A job is about to write them. Its commit removes the records, so a job that fails leaks nothing.
    """

    replicas: tuple[tuple[int, int], ...]
    objects: tuple[tuple[str, int], ...] = ()


class CommitPacked(Message, tag=572):
    """Replace the present form of these chunks by their recipes. Answers Done.

    A chunk is skipped if its version or class has changed, or if an item that it uses is gone. Each
    of `bodies` becomes a pack when the first chunk uses it.
    """

    storage_class: int
    bodies: tuple[NewBody, ...]
    chunks: tuple[PackedChunk, ...]


class ReplaceBody(Message, tag=573):
    """Give a pack a new body. Answers Done.

    Refused (STALE_VERSION) unless the pack has the body `old` and that number of `changes`: the
    leader has made sure that the new body has all items that were in use then.
    """

    new: NewBody
    old: int
    changes: int


class ReplacePiece(Message, tag=574):
    """A piece of a pack is at that server now, under a new handle. Answers Done.

    Refused (STALE_VERSION) unless the pack has a piece with the handle `old`.
    """

    pack: int
    old: int
    handle: int
    server: int


class CountDead(Message, tag=575):
    """Note how many items of packs no chunk uses: pack, its `changes`, the count. Answers Done."""

    counts: tuple[tuple[int, int, int], ...]


class BeginUnpacking(Message, tag=576):
    """Raise the version of a packed chunk that has `version`. Answers Unpacking.

    These servers are about to get replicas, which are planned as in `PlanReplicas`. An earlier
    order to delete their old replicas may still be in flight, and does not apply to the new
    version.
    """

    handle: int
    version: int
    servers: tuple[int, ...]


class Unpacking(Message, tag=580):
    """The version that the new replicas get."""

    version: int


class CommitUnpacked(Message, tag=577):
    """These servers have replicas of that version of a packed chunk: drop its recipe.

    Answers Done; Refused (STALE_VERSION) if the chunk has changed. It should have `wanted` copies.
    """

    handle: int
    version: int
    servers: tuple[int, ...]
    wanted: int
    key_class: int = 0  # the class whose key encrypts the replicas; from level 22 on


class NoteBusy(Message, tag=578):
    """These chunks are in constant use. Answers Done."""

    handles: tuple[int, ...]


class ForgetObjects(Message, tag=579):
    """These bodies are deleted from that bucket. Answers Done."""

    bucket: str
    numbers: tuple[int, ...]


class PassOnIdle(Message, tag=601):
    """Give a file the class after its own, if it is idle at `now_ns`.

    It concerns a bounded number of chunks from `first_index` on. Answers `metadata.ClassSet`.
    """

    inode: int
    now_ns: int
    first_index: int = 0


class FollowClasses(Message, tag=602):
    """The chunks at these inodes and indexes take their file's class if they may. Answers Done."""

    extents: tuple[tuple[int, int], ...]


class NoteReadCheck(Message, tag=587):
    """The result of reading a body of a pack (`ItemsChecked`). Answers Done. From level 9 on.

    Without a `problem`, the pack's record is removed.
    """

    pack: int
    body: int = 0
    problem: str = ""
    item: int = 0


class ChunkClass(Message, tag=588):
    """The class that all users of a chunk have, and how many the leader has found."""

    handle: int
    storage_class: int
    references: int
    borrowers: int


class SetChunkClasses(Message, tag=589):
    """Give each chunk its class, if it has that many users. Answers Done. From level 9 on."""

    chunks: tuple[ChunkClass, ...]


class CutTail(Message, tag=593):
    """Give up the end of a frozen chunk. Answers Done. From level 9 on.

    It is skipped unless the extents at these `positions` are all its users, and all are truncated.
    """

    handle: int
    positions: tuple[bytes, ...]
    length_bytes: int  # according to its recipe
