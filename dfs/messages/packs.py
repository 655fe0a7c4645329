"""Messages about packs between the leader and chunkservers. Ids 530 to 569, 592.

The leader orders jobs over a server's control connection. While a server works on one, it asks the
leader for what it needs, and names the job. It keeps nothing between two orders. A job's result
counts only once the leader has committed it (`master.packs.jobs`).

Sets of items are encoded as in `dfs.rules.chunk.item_sets`.
"""

from dfs.messages.classes import StorageClass
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.net.rpc.codec import Message

PACKS_PER_JOB = 64
OLDER_PACKS_MAX = 16  # whose items one chunk uses: each of them is a way to lose the chunk

# -- what is stored


class Body(Message, tag=530):
    """One stored form of a pack (`dfs.rules.chunk.bodies`). Its `number` is never used again.

    A coded body has k + m `handles` and `digests`, one for each piece. A replicated one has k = 1,
    m = 0, and one of each. A body in an outside `bucket` is like that, without a handle.
    """

    pack: int
    number: int
    length_bytes: int
    k: int = 1
    m: int = 0
    digests: tuple[int, ...] = ()
    handles: tuple[int, ...] = ()
    bucket: str = ""

    @property
    def piece_bytes(self) -> int:
        return -(-self.length_bytes // self.k)


class Place(Message, tag=531):
    """A body, and for each of its handles the servers that have it."""

    body: Body
    replicas: tuple[tuple[Replica, ...], ...] = ()


class PackedChunk(Message, tag=532):
    """A chunk whose recipe is that item of that pack. `version` is the one that was read.

    `uses` has each pack with the items that the chunk needs, its recipe included.
    """

    handle: int
    version: int
    pack: int
    item: int
    plain_bytes: int
    hooks: tuple[bytes, ...]
    uses: tuple[tuple[int, bytes], ...]
    length_bytes: int = 0
    cut_bytes: int = 0  # what lay beyond was left out; 0: nothing


class Trailer(Message, tag=533):
    """What a body says about itself, for a recovery: its class, and the recipes in it."""

    storage_class: int
    chunks: tuple[PackedChunk, ...]
    definition: StorageClass | None = None  # as it was when the body was written


class NewBody(Message, tag=534):
    """A body that a job has written, and its items."""

    place: Place
    items: bytes


# -- between chunkservers


class WriteBody(Message, tag=535):
    """Append the payload to a new body or piece. The offset 0 creates it. Answers Done.

    With `sync` all of it is durable then. `checksums` are as in `chunks.WriteChunk`.
    """

    handle: int
    offset: int
    checksums: bytes
    sync: bool = False


class ReadBody(Message, tag=536):
    """Read from a body or piece, whatever its version: it never changes. Answers ChunkData."""

    handle: int
    offset: int
    length_bytes: int


class DescribeReplicas(Message, tag=537):
    """Answers ReplicaShapes for these replicas, each given by handle and version."""

    replicas: tuple[tuple[int, int], ...]


class ReplicaShape(Message, tag=538):
    """The fields of `dfs.rules.chunk.recipes.Shape`. `blocks` is as in `chunks.DataMap`."""

    length_bytes: int
    blocks: bytes
    checksums: bytes


class ReplicaShapes(Message, tag=539):
    """None stands for a replica that is missing or damaged, or does not serve that version."""

    shapes: tuple[ReplicaShape | None, ...]


# -- from chunkservers to the leader


class LocatePacks(Message, tag=540):
    """Answers Places. Packs that do not exist any more are left out."""

    packs: tuple[int, ...]


class Places(Message, tag=541):
    places: tuple[Place, ...]


class FindSimilar(Message, tag=542):
    """Find packed chunks that share segments with these. Answers SimilarChunks.

    `chunks` has the handle of each, and its smallest hooks (`dfs.rules.chunk.segments.probes`).
    """

    job: int
    chunks: tuple[tuple[int, tuple[bytes, ...]], ...]


class SimilarChunks(Message, tag=543):
    """For each chunk: handle, pack and item of some recipes; None if it has to wait.

    It waits while another job has a similar chunk. Only the segments in `usable` packs may be used.
    """

    recipes: tuple[tuple[tuple[int, int, int], ...] | None, ...]
    usable: tuple[int, ...]


class PlaceBody(Message, tag=544):
    """Choose the code and the servers for a new body. Answers Place, without digests."""

    job: int
    pack: int
    length_bytes: int


class ReportBusy(Message, tag=545):
    """Clients have used these chunks in several hours of the last day. Answers Done."""

    handles: tuple[int, ...]


# -- from the leader to chunkservers


class PackChunks(Message, tag=550):
    """Write these chunks into new packs, numbered from `first_pack` on. Answers Packed.

    `reusable` has chunks, each with the packs in which it may take over segments of its own recipe
    or of its bases' without reading them.
    """

    job: int
    storage_class: int
    key_digest: bytes
    first_pack: int
    chunks: tuple[ChunkLocation, ...]
    pack_bytes: int
    definition: StorageClass | None = None
    uses_frames: bool = False
    reusable: tuple[tuple[int, tuple[int, ...]], ...] = ()


class LeftOut(Message, tag=551):
    """A chunk that a job could not deal with, and the `code` and text of the failure."""

    handle: int
    code: int
    message: str


class Packed(Message, tag=552):
    """Chunks that are neither in `chunks` nor `left_out` wait for another job."""

    bodies: tuple[NewBody, ...]
    chunks: tuple[PackedChunk, ...]
    left_out: tuple[LeftOut, ...]
    unread: tuple[tuple[int, int], ...] = ()  # chunks, each with the bytes that it has taken over


class RewritePack(Message, tag=553):
    """Copy these items of a pack into a new body. Answers NewBody."""

    job: int
    place: Place
    items: bytes
    definition: StorageClass | None = None


class VerifyBodies(Message, tag=554):
    """Read new bodies back, and write their labels if nothing is wrong. Answers Verified.

    Each of `chunks` is read through its recipe (pack and item) and compared with its source. A
    rewritten body must have exactly the `items` of the `old` one.
    """

    places: tuple[Place, ...]
    chunks: tuple[tuple[ChunkLocation, int, int], ...] = ()
    old: Place | None = None
    items: bytes = b""


class Verified(Message, tag=555):
    """The chunks `left_out` could not be compared, or differ. Then nothing `is_sealed`."""

    is_sealed: bool
    left_out: tuple[LeftOut, ...] = ()


class RebuildPiece(Message, tag=556):
    """Make that piece of a body on this server, under a new handle. Answers Done.

    `bytes_per_s` limits the writing; 0: no limit.
    """

    place: Place
    piece: int
    handle: int
    bytes_per_s: int = 0


class UnpackChunk(Message, tag=557):
    """Make a replica of that version from the chunk's recipe, and serve it. Answers Done."""

    handle: int
    version: int
    recipe: tuple[int, int]
    is_cut: bool = False  # the chunk's end is erased
    key_digest: bytes = b""  # of the key that encrypts the replica. From level 22 on


class InspectStorage(Message, tag=558):
    """Read keys and settings again. Answers `classes.Storage`.

    With a `bucket`, also try to write, read and delete there, and mark it as this cluster's.
    """

    bucket: str = ""


class DeleteBodies(Message, tag=559):
    """Delete these bodies from an outside bucket. Answers Done."""

    bucket: str
    numbers: tuple[int, ...]


class CheckBody(Message, tag=560):
    """Compare each copy or piece with its digest and its label. Answers WrongParts."""

    place: Place


class WrongParts(Message, tag=561):
    """The piece and server of each that differs; 0 and 0 for a body in a bucket.

    What a server does not deliver is left out: the lists of replicas show that.
    """

    parts: tuple[tuple[int, int], ...]


class CheckRecipes(Message, tag=562):
    """Read these chunks, and compare their recipes with their `uses`. Answers Verified."""

    chunks: tuple[PackedChunk, ...]


class CheckItems(Message, tag=546):
    """Read these items of a pack, from `first_item` on and then the others.

    Answers ItemsChecked. It fails if servers or the whole bucket are away, since that says nothing
    about the pack.
    """

    place: Place
    items: bytes
    first_item: int = 0


class ItemsChecked(Message, tag=547):
    """Why the read that began at that `item` has failed; "" if all could be read."""

    problem: str = ""
    item: int = 0


# -- from a recovering leader to chunkservers


class FoundPart(Message, tag=563):
    """One stored copy or piece of a body."""

    piece: int
    handle: int
    server: int
    version: int
    damaged: bool = False


class FoundBody(Message, tag=564):
    """A body as its label describes it, without handles. One in a bucket has no `parts`."""

    body: Body
    parts: tuple[FoundPart, ...] = ()


class ReadLabels(Message, tag=565):
    """Read the labels of these handles on the server, or bodies in a bucket. Answers Labels."""

    numbers: tuple[int, ...]
    bucket: str = ""


class Labels(Message, tag=566):
    """What has no valid label is left out."""

    found: tuple[FoundBody, ...]


class ListBodies(Message, tag=567):
    """List the page of a bucket that has this token; "" for the first. Answers BodyPage."""

    bucket: str
    token: str = ""


class BodyPage(Message, tag=568):
    """The numbers of the bodies and labels on one page. `token` is "" after the last."""

    bodies: tuple[int, ...]
    labels: tuple[int, ...]
    token: str
    sizes: tuple[int, ...] = ()  # of the `bodies`; 0 for one that the service has archived


class ReadContents(Message, tag=569):
    """Read the index of a body, and perhaps its trailer. Answers BodyContents."""

    place: Place
    with_trailer: bool


class BodyContents(Message, tag=592):
    items: bytes
    trailer: Trailer | None = None
