"""The records of volumes that move, or have moved, to another shard (S11).

A move has the *folder* `/.dfs-s3/moves/SOURCE`, named after the inode of the volume's old root. In
shard 0 its attribute `trusted.dfs.move` is a `Move` as JSON, with the format `dfs-move 1`. That
changes only by compare-and-swap, so one of two commands that race decides. A record stays for good,
since erasures need it to find the old copy's history.

    volume             in shard 0: the copy that is not in use, or for a moment a junction to it
    versions/BUCKET    in either shard: S3's old versions that are not in use
    uploads/ID         in the target's shard: the parts of a multipart upload, while they are copied
"""

import enum
import errno

import msgspec

from dfs.client.client import Client
from dfs.client.paging import entries_of
from dfs.client.tree import Place, Tree, join
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.rules.namespace.junctions import MOVE_RECORD
from dfs.rules.namespace.paths import HIDDEN

MOVES, VOLUME, VERSIONS, UPLOADS = "moves", "volume", "versions", "uploads"
FORMAT = "dfs-move 1"
TOP = b"/%b/%b" % (HIDDEN, MOVES.encode())


class Stage(enum.StrEnum):
    COPYING = "copying"
    ABORTED = "aborted"
    SWITCHING = "switching"  # the copy is complete and compared; the move can only go forward
    SWITCHED = "switched"  # the name and all records lead to the copy
    DONE = "done"
    DISCARDED = "discarded"  # the old copy is removed


class BucketPart(msgspec.Struct, frozen=True, omit_defaults=True):
    """A bucket with objects in the volume.

    Its `directory` has the path `inside` there, or lies above it. Then all keys of these objects
    begin with `prefix`.
    """

    name: str
    directory: int
    inside: bytes = b""
    prefix: bytes = b""


class Move(msgspec.Struct, frozen=True):
    """The last attempt to move the volume with the root `source`, which then had `path`.

    `target` is the root of the copy in `shard`; 0 until that exists. From their shards' own
    inode 1, the copy is made at `new_path`, and the original ends at `old_path`. `buckets` are
    those that keep old versions. `former_buckets` are those of earlier attempts, whose copies
    may still be in snapshots.
    """

    source: int
    shard: int
    attempt: int
    stage: Stage
    path: bytes
    old_path: bytes
    new_path: bytes
    target: int = 0
    buckets: tuple[BucketPart, ...] = ()
    format: str = FORMAT
    former_buckets: tuple[BucketPart, ...] = ()

    @property
    def all_buckets(self) -> tuple[BucketPart, ...]:
        return tuple(dict.fromkeys((*self.buckets, *self.former_buckets)))

    @property
    def is_unfinished(self) -> bool:
        return self.stage in (Stage.COPYING, Stage.SWITCHING, Stage.SWITCHED)

    @property
    def is_decided(self) -> bool:
        """Whether the copy has become the volume, or is about to."""
        return self.stage not in (Stage.COPYING, Stage.ABORTED)


def path_in(source: int, *names: str) -> bytes:
    """Return the path of something in a move's folder."""
    return b"/".join((TOP, b"%d" % source, *map(str.encode, names)))


async def listed(client: Client) -> list[Move]:
    """Return all records. Raises Failure."""
    home = client.first_client
    if home.shard or home.rights is not None:
        return []
    top = await Tree(home, ROOT).find_or_none(TOP)
    folders = [] if top is None else [one async for one in entries_of(home, top.inode)]
    found = [await _read(home, one.attributes.inode) for one in folders]
    return [move for move in found if move is not None]


async def _read(home: Client, folder: int) -> Move | None:
    stored = b""
    with ignoring(errno.ENODATA):
        stored = await home.get_xattr(folder, MOVE_RECORD, ROOT)
    if not stored:
        return None
    try:
        move = msgspec.json.decode(stored, type=Move)
    except msgspec.DecodeError:
        move = None
    if move is None or move.format != FORMAT:
        text = f"a record in {TOP.decode()} is damaged, or of a newer release: upgrade dfs here"
        raise Failure(Code.CONFIG, text)
    return move


async def store(home: Client, folder: int, before: Move | None, after: Move) -> Move:
    """Replace a record, and commit that. Raises ESTALE unless it is still as `before`."""
    steps, known = home.begin_steps(), await _read(home, folder)
    with ignoring(errno.ESTALE):
        if known == before:
            expected = b"" if known is None else msgspec.json.encode(known)
            change = SetXattr(folder, MOVE_RECORD, msgspec.json.encode(after), 0, ROOT, expected)
            await home.perform(change, session=steps)
            await home.commit_steps(steps)
            return after
    raise _overtaken()


async def confirm(client: Client, move: Move) -> None:
    """Raise ESTALE unless this is still the record.

    So no inode that the caller has looked up before belongs to a later attempt.
    """
    home = client.first_client
    if await _read(home, (await Tree(home, ROOT).find(path_in(move.source))).inode) != move:
        raise _overtaken()


def _overtaken() -> Failure:
    text = "another `dfs volume move` has overtaken this one"
    return Failure(Code.CONFIG, text, errno=errno.ESTALE)


async def places_to(shard: Client, directory: int, top: int) -> list[Place]:
    """Return the names that lead from one directory to another, or to a junction, in one shard."""
    names, at = list[tuple[int, bytes]](), directory
    while at != top:
        parent = (await shard.lookup(at, b"..")).inode
        found = [one.name async for one in entries_of(shard, parent) if one.attributes.inode == at]
        if not found:
            raise os_failure(errno.ENOENT, f"directory {directory}")
        names.append((parent, found[0]))
        at = parent
    places, path = list[Place](), b"/"
    for parent, name in reversed(names):
        path = join(path, name)
        places.append(Place(parent, name, path))
    return places
