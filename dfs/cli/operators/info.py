"""`dfs info`: shows where a file's chunks are, and whether their replicas are equal.

Each server returns its replica's version, length and digest (a hash of its block checksums). So
differing replicas are found without reading their data. A write reaches the replicas one after the
other, so they count as differing only if a second look finds each of them unchanged.
"""

import os
import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from typing import Any

import click

from dfs.cli import output
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.client import classes
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ReplicaInfo, ReplicaState
from dfs.messages.common import Attributes
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.rules.chunk import bitmaps
from dfs.rules.namespace.rights import insufficient

CHUNKS_PER_REQUEST = 256
LOOK_AGAIN_S = 0.1


@dataclass(frozen=True)
class Inspected:
    """One replica as its server describes it, or why it could not be asked."""

    replica: Replica
    found: ReplicaInfo | None
    problem: str = ""


@dataclass(frozen=True)
class Chunk:
    """A chunk as the master knows it, and its replicas as their servers know them."""

    location: ChunkLocation
    replicas: tuple[Inspected, ...]
    bases: tuple[Chunk, ...] = ()  # in the order of `location.bases`
    is_changing: bool = False  # it is being written, so its replicas cannot be compared

    @property
    def has_other_digests(self) -> bool:
        return len({r.found.digest for r in self.replicas if r.found is not None}) > 1

    def with_second_look(self, replicas: tuple[Inspected, ...]) -> Chunk:
        pairs = zip(self.replicas, replicas, strict=True)
        is_changing = any(old.found and new.found and old.found != new.found for old, new in pairs)
        return replace(self, replicas=replicas, is_changing=is_changing)

    @property
    def borrowed(self) -> list[tuple[Chunk, int]]:
        """Return each base, and the blocks that are read from it."""
        blocks = (bitmaps.decode(one.blocks) for one in self.location.bases)
        return list(zip(self.bases, blocks, strict=True))

    @property
    def problems(self) -> list[str]:
        """Return the problems of the chunk, each as a sentence."""
        found = [r.found for r in self.replicas if r.found is not None]
        problems = [
            f"replica on server {r.replica.server}: {r.problem}" for r in self.replicas if r.problem
        ]
        if any(info.version != self.location.version for info in found):
            problems.append(f"versions differ from the master's {self.location.version}")
        if self.has_other_digests and not self.is_changing:
            problems.append("contents of the replicas differ")
        for base in self.bases:
            problems += [f"base {base.location.handle:#x}: {text}" for text in base.problems]
        return problems


@click.command("info")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def command(target: Target, paths: tuple[str, ...], as_json: bool) -> int:
    """Show the chunks of files, their replicas, versions and checksums.

    Exit code 1 when replicas differ or cannot be asked; 4 if that concerns only some of the files.
    """
    return target.run(lambda session: show(session, paths, as_json))


async def show(session: CommandSession, paths: tuple[str, ...], as_json: bool) -> int:
    """Show each file. A file with differing replicas counts as failed."""
    if session.client.rights is not None:
        raise insufficient(session.client.rights.credential, "inspect replicas")
    outcome, made, names = Outcome(), [], classes.Names(session.client)
    for path in await all_in_cluster(session, paths):
        try:
            attributes = await session.tree.find(path)
            chunks = [chunk async for chunk in chunks_of(session, attributes)]
        except Failure as error:
            outcome.fail(error)
            continue
        outcome.failed += any(chunk.problems for chunk in chunks)
        outcome.done += not any(chunk.problems for chunk in chunks)
        name = await names.of(attributes) or ""
        made.append(as_dict(path, attributes, chunks) | {"class": name or None})
        if not as_json:
            output.lines(report(path, attributes, chunks, name))
    if as_json:
        output.emit_json(made)
    return outcome.exit_code()


async def chunks_of(session: CommandSession, attributes: Attributes) -> AsyncIterator[Chunk]:
    """Yield the file's chunks by index, with the answers of all their servers."""
    if not stat.S_ISREG(attributes.mode):
        return
    session = replace(session, client=await session.client.client_of(attributes.inode))
    end = -(-attributes.size_bytes // CHUNK_BYTES)
    for first in range(0, end, CHUNKS_PER_REQUEST):
        count = min(CHUNKS_PER_REQUEST, end - first)
        found = await session.client.chunk_map(attributes.inode, first, count)
        for location in found.chunks:
            yield await _inspected(session, location)


async def _inspected(session: CommandSession, location: ChunkLocation) -> Chunk:
    replicas = location.replicas if location.recipe is None else ()  # a packed chunk has none

    async def look() -> tuple[Inspected, ...]:
        return tuple([await _inspect(session, location, replica) for replica in replicas])

    bases = [await _inspected(session, one.base) for one in location.bases]
    chunk = Chunk(location, await look(), tuple(bases))
    if not chunk.has_other_digests:
        return chunk
    await session.env.clock.sleep(LOOK_AGAIN_S)
    return chunk.with_second_look(await look())


async def _inspect(session: CommandSession, location: ChunkLocation, replica: Replica) -> Inspected:
    if not replica.address:
        return Inspected(replica, None, "the server is not known or gone")
    try:
        found = await session.client.inspect(replica.address, location.handle)
    except Failure as error:
        # The first write creates the replica.
        is_expected = error.code is Code.NO_REPLICA and location.fresh
        return Inspected(replica, None, "" if is_expected else error.message)
    is_fence = location.fresh and found.state == ReplicaState.JOINING
    return Inspected(replica, None if is_fence else found, "")


def report(
    path: bytes, attributes: Attributes, chunks: list[Chunk], class_name: str = ""
) -> list[str]:
    """Return the report for people."""
    kind, size = output.kind(attributes.mode), output.human_bytes(attributes.size_bytes)
    where = "with the masters" if _is_small(attributes, chunks) else f"{len(chunks)} chunks"
    summary = f"{size}, {where}, data version {attributes.data_version}"
    summary += f", class {class_name}" * bool(class_name)
    made = [f"{output.shown(path)}: {kind}, inode {attributes.inode}, {summary}"]
    rows = [["chunk", "handle", "version", "server", "address", "bytes", "digest"]]
    for chunk in chunks:
        for one in (chunk, *chunk.bases):
            rows += [_columns(one.location, inspected) for inspected in one.replicas]
    if len(rows) > 1:
        made += [f"  {text}" for text in output.table(rows, right=frozenset({0, 5}))]
    for chunk in chunks:
        made += [_packed(one.location) for one in (chunk, *chunk.bases) if one.location.recipe]
        for base, blocks in chunk.borrowed:
            size = output.human_bytes(blocks.bit_count() * BLOCK_BYTES)
            made.append(
                f"  chunk {chunk.location.index} borrows {size} from {base.location.handle:#x}"
            )
        if chunk.is_changing:
            made.append(f"  chunk {chunk.location.index} is being written, and was not compared")
        made += [f"  ! chunk {chunk.location.index}: {problem}" for problem in chunk.problems]
    return made


def _packed(location: ChunkLocation) -> str:
    assert location.recipe is not None
    pack, item = location.recipe
    servers = ", ".join(str(replica.server) for replica in location.replicas) or "none"
    text = f"  chunk {location.index}: {location.handle:#x} is packed"
    return f"{text}, as item {item} of pack {pack:#x}; servers that read it: {servers}"


def _columns(location: ChunkLocation, inspected: Inspected) -> list[str]:
    found = inspected.found
    contents = [str(found.length_bytes), f"{found.digest:016x}"] if found else ["?", "?"]
    version = str(found.version if found else location.version)
    where = [str(inspected.replica.server), inspected.replica.address or "?"]
    return [str(location.index), f"{location.handle:#x}", version, *where, *contents]


def _is_small(attributes: Attributes, chunks: list[Chunk]) -> bool:
    """Whether the masters keep the file's contents: it has data, but no chunk."""
    return not chunks and attributes.allocated_bytes > 0


def as_dict(path: bytes, attributes: Attributes, chunks: list[Chunk]) -> dict[str, Any]:
    """Return a file for `--json`."""
    return {
        "path": os.fsdecode(path),
        "type": output.kind(attributes.mode),
        "inode": attributes.inode,
        "size_bytes": attributes.size_bytes,
        "data_version": attributes.data_version,
        "with_masters": _is_small(attributes, chunks),
        "chunks": [_chunk_dict(chunk) for chunk in chunks],
    }


def _chunk_dict(chunk: Chunk) -> dict[str, Any]:
    location = chunk.location
    return {
        "index": location.index,
        "handle": location.handle,
        "version": location.version,
        "generation": location.generation,
        "cut_bytes": location.cut_bytes,
        "problems": chunk.problems,
        "being_written": chunk.is_changing,
        "packed": location.recipe and dict(zip(("pack", "item"), location.recipe, strict=True)),
        "replicas": [_replica_dict(inspected) for inspected in chunk.replicas],
        "bases": [
            _chunk_dict(base) | {"borrowed_blocks": bitmaps.runs(blocks)}
            for base, blocks in chunk.borrowed
        ],
    }


def _replica_dict(inspected: Inspected) -> dict[str, Any]:
    found = inspected.found
    return {
        "server": inspected.replica.server,
        "address": inspected.replica.address,
        "problem": inspected.problem,
        "version": found.version if found else None,
        "generation": found.generation if found else None,
        "length_bytes": found.length_bytes if found else None,
        "checksum": f"{found.digest:016x}" if found else None,
    }
