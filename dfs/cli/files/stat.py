"""`dfs stat`: shows all properties of a file."""

from __future__ import annotations

import stat
from typing import TYPE_CHECKING, Any

import click

from dfs.cli import output
from dfs.cli.files.ls import Row, as_dict, group_name, owner_name
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.target import CommandSession, FileSession, Target, cluster_options
from dfs.layout import CHUNK_BYTES

if TYPE_CHECKING:
    from dfs.client.classes import Names

CHUNKS_COUNTED = 1024  # from the start of a file; `dfs info` shows all


@click.command("stat")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("-L", "--follow", is_flag=True, help="What a symlink points to.")
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def command(target: Target, paths: tuple[str, ...], follow: bool, as_json: bool) -> int:
    """Show everything about files."""
    return target.run_on_files(lambda session: show(session, paths, follow, as_json), *paths)


async def show(session: FileSession, paths: tuple[str, ...], follow: bool, as_json: bool) -> int:
    """Print a block of lines for each path."""
    outcome, found = Outcome(), []
    names = _class_names(session)
    for path in await all_in_cluster(session, paths):
        with outcome.attempt():
            row = await _row(session, path, follow)
            storage = await _storage(session, row, names)
            found.append(as_dict(row, b"") | storage)
            if not as_json:
                output.lines(block(row, storage))
    if as_json:
        output.emit_json(found)
    return outcome.exit_code()


async def _row(session: FileSession, path: bytes, follow: bool) -> Row:
    attributes = await session.fs.stat(path, follow=follow)
    if stat.S_ISLNK(attributes.mode):
        return Row(path, attributes, await session.fs.read_link(attributes, path))
    return Row(path, attributes)


def _class_names(session: FileSession) -> Names | None:
    """Return the names of the storage classes. There are none with a gateway or a credential."""
    if not isinstance(session, CommandSession) or session.client.rights is not None:
        return None
    from dfs.client.classes import Names

    return Names(session.client)


async def _storage(session: FileSession, row: Row, names: Names | None) -> dict[str, Any]:
    """Return the class, and how many of a file's chunks are packed."""
    if not (names and isinstance(session, CommandSession)):
        return {}
    found = await session.client.attributes(row.attributes.inode)
    if (name := await names.of(found)) is None:
        return {}
    made: dict[str, Any] = {"class": name}
    if stat.S_ISREG(found.mode) and found.allocated_bytes:
        chunks = (await session.client.chunk_map(found.inode, 0, CHUNKS_COUNTED)).chunks
        made["counted_chunks"] = len(chunks)
        made["packed_chunks"] = sum(chunk.recipe is not None for chunk in chunks)
    return made


def _storage_in_words(storage: dict[str, Any], size_bytes: int) -> str:
    if not storage.get("counted_chunks"):
        return str(storage["class"])
    chunks = output.counted(storage["counted_chunks"], "chunk")
    first = "the first " * (size_bytes > CHUNKS_COUNTED * CHUNK_BYTES)
    return f"{storage['class']}, {storage['packed_chunks']} of {first}{chunks} packed"


def block(row: Row, storage: dict[str, Any] | None = None) -> list[str]:
    """Return the lines about one file."""
    a = row.attributes
    link = f" -> {output.shown(row.target)}" if row.target else ""
    mode = f"{stat.S_IMODE(a.mode):04o} {stat.filemode(a.mode)}"
    rows = [
        ("path", f"{output.shown(row.name)}{link}"),
        ("type", output.kind(a.mode)),
        ("size", f"{a.size_bytes} bytes, {a.allocated_bytes} allocated"),
        ("inode", f"{a.inode}, {a.nlink} links"),
        ("mode", mode),
        ("owner", f"{owner_name(a)} ({a.uid}), group {group_name(a.gid)} ({a.gid})"),
        ("accessed", output.timestamp(a.atime_ns)),
        ("modified", output.timestamp(a.mtime_ns)),
        ("changed", output.timestamp(a.ctime_ns)),
        ("born", output.timestamp(a.btime_ns)),
    ]
    if storage:
        rows.append(("class", _storage_in_words(storage, a.size_bytes)))
    return output.table(rows)
