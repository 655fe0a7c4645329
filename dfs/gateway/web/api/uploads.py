"""The calls for uploads in pieces: in any order, repeated, and through any gateway.

An upload's id is no right. It exists only for whoever has begun it, and each request needs the
right to change its folder.
"""

import errno
import hashlib
from collections.abc import AsyncIterator
from datetime import datetime
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from dfs.client import Client, OpenFile, snapshots
from dfs.daemon import memory_budget
from dfs.errors import Failure, os_failure
from dfs.files.content import claim_reading, transfer
from dfs.files.replacing import NewFile
from dfs.files.user_files import pieces
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.content import Options
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.schemas import File
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.conditions import Conditions, OnConflict
from dfs.gateway.web.errors import RETRY, WebError, invalid
from dfs.gateway.web.saving import Destination
from dfs.gateway.web.sharing.share_rights import reached
from dfs.gateway.web.uploads import CHUNKS_MAX, Completed, Upload
from dfs.net.http.connection import Body, number_in
from dfs.rules.namespace.permissions import READ, may
from dfs.runtime import Buffer

UPLOADS = f"{API}/files/upload"
UPLOADS_MAX = 1000  # that one person has in progress
SIZE_MAX_BYTES = 1 << 50
URL_BYTES = 300  # of memory, for each piece that an answer names


class Chunk(Struct, forbid_unknown_fields=True):
    """One piece of a file. `hash` is its SHA-256 in hexadecimal digits."""

    index: Annotated[int, Meta(ge=0)]
    size: Annotated[int, Meta(ge=1)]
    hash: Annotated[str, Meta(pattern="^[0-9a-fA-F]{64}$", max_length=64)]


class NewUpload(Struct, forbid_unknown_fields=True):
    """A file that is to be sent in pieces."""

    file_name: str
    file_size: Annotated[int, Meta(ge=0, le=SIZE_MAX_BYTES)]
    parent_folder_id: str
    modified_at: datetime | None = None
    on_conflict: OnConflict | None = None
    chunks: Annotated[list[Chunk], Meta(max_length=CHUNKS_MAX)] = []


class UploadState(Struct):
    """What an upload lacks. `upload_urls` has one address for each of `chunks_needed`."""

    file_id: str
    upload_id: str
    chunk_size: int
    chunks_needed: list[int]
    upload_urls: list[str]


async def initiate(call: Call) -> UploadState:
    new = await call.json(NewUpload)
    name, folder = bytes_of(new.file_name), await call.node(new.parent_folder_id)
    options = Options(new.on_conflict, new.modified_at).for_saving(call, name, folder=folder.inode)
    to = Destination.of(call, folder, options)
    id = call.parts.uploads.new_id(call.principal.account.uid, to.folder.inode)
    upload = Upload(id, to.folder.inode, b"", 0, new.file_size, options)
    upload = replace(upload, hashes=_hashes(upload, new.chunks))
    await to.place()
    await require_space(call, upload)
    upload = await begin(call, upload, await to.begin())
    await _take_from_present(call, upload, to)
    return await _state(call, upload)


async def begin(call: Call, upload: Upload, new: NewFile) -> Upload:
    """Store an upload that goes into that empty file."""
    async with new:
        inode = (await new.finish()).inode
        upload = replace(upload, hidden=new.temporary, inode=inode)
        await call.parts.uploads.of(upload.id).open.add(upload.id, upload)
        await new.files.commit()
    return upload


def _hashes(upload: Upload, chunks: list[Chunk]) -> dict[int, str]:
    for chunk in chunks:
        start, stop = upload.span(chunk.index)
        if chunk.size != stop - start:
            help = f"Split this file into pieces of {upload.chunk_bytes} bytes, counted from 0."
            raise invalid(f"The file has no piece {chunk.index} of that size.", help)
    return {chunk.index: chunk.hash.lower() for chunk in chunks}


async def require_space(call: Call, upload: Upload) -> None:
    if await call.parts.uploads.count_of(call.principal.account.uid, upload.folder) >= UPLOADS_MAX:
        text = f"You have {UPLOADS_MAX} uploads in progress."
        raise WebError(429, "too_many", text, "Complete some, or give them up.", headers=RETRY)
    space = await call.parts.client.stat_fs(upload.folder)
    if upload.size_bytes <= space.available_bytes + space.trash_bytes:
        return
    whole = await call.parts.client.stat_fs()
    if not whole.total_bytes:  # servers are down
        return
    has_quota = space.total_bytes != whole.total_bytes
    most_bytes = min(space.free_bytes, whole.total_bytes) if has_quota else whole.total_bytes
    if upload.size_bytes > most_bytes or not await _may_evict_snapshots(call.parts.client):
        raise os_failure(errno.ENOSPC)


async def _may_evict_snapshots(client: Client) -> bool:
    """Nobody knows how much that frees, so the pieces find out. The newest one always stays."""
    if client.rights is not None:  # a volume displaces none
        return False
    found = (await snapshots.listed(client)).snapshots
    return sum(bool(one.every_s or one.occasion) for one in found) > 1


async def _take_from_present(call: Call, upload: Upload, to: Destination) -> None:
    """Copy the pieces that the replaced file has, if the principal may read it."""
    old = (await to.place()).old if upload.hashes else None
    if old is None or not may(old, to.files.caller, READ):
        return
    file = await to.files.open(old.inode)
    try:
        for index, wanted in upload.hashes.items():
            if await _hash_of(file, upload, index) == wanted:
                data = checked(upload, index, pieces(file, *upload.span(index)))
                await call.parts.uploads.write(upload, index, data, to.files.caller)
    finally:
        await to.files.discard(0, b"", file)


async def _hash_of(file: OpenFile, upload: Upload, index: int) -> str:
    found = hashlib.sha256()
    claim_reading(upload.chunk_bytes)
    async for piece in pieces(file, *upload.span(index)):
        found.update(piece)
    return found.hexdigest()


async def _state(call: Call, upload: Upload) -> UploadState:
    needed = await call.parts.uploads.needed(upload)
    memory_budget.take(len(needed) * URL_BYTES)
    urls = [f"{UPLOADS}/{upload.id}/{index}" for index in needed]
    return UploadState(str(upload.inode), upload.id, upload.chunk_bytes, needed, urls)


async def find(call: Call, id: str | None = None) -> tuple[Upload, Destination, File | None]:
    """Return an upload, its place, and its file if it is completed. By default the route has it."""
    id, uploads = call.segments["upload_id"] if id is None else id, call.parts.uploads
    if not id.startswith(f"{call.principal.account.uid}-") or not id.isprintable():
        raise unknown()
    upload = await uploads.of(id).open.read(id)  # first: it is removed after the answer is stored
    done = await uploads.of(id).completed.read(id)
    upload = upload if done is None else done.upload
    folder = None if upload is None else await reached(call.finder.by_id(upload.folder))
    if upload is None or folder is None:
        raise unknown()
    to = Destination.of(call, call.noted(folder), upload.wish)
    return upload, to, None if done is None else done.file


def unknown() -> WebError:
    text = "There is no such upload. It may have expired, or was given up."
    return WebError(404, "not_found", text, "Begin it again.")


async def state(call: Call) -> UploadState:
    return await _state(call, (await find(call))[0])


async def give_up(call: Call) -> None:
    await call.parts.uploads.purge((await find(call))[0].id)


async def put_piece(call: Call) -> None:
    upload, to, _ = await find(call)
    index, body = number_in(call.segments["index"]), call.request.body
    if index is None or index >= upload.count:
        raise invalid(f"The file has {upload.count} pieces.", "Count them from 0.")
    start, stop = upload.span(index)
    if body.length_bytes not in (None, stop - start):
        raise _wrong_size(upload, index)
    data = checked(upload, index, _read(body))
    if upload.state == "open":
        await call.parts.uploads.write(upload, index, data, to.files.caller)
    async for _piece in data:  # of a piece that was there: browsers read no answer before the end
        pass


async def _read(body: Body) -> AsyncIterator[Buffer]:
    while len(piece := await body.read()):
        yield piece


async def checked(upload: Upload, index: int, data: AsyncIterator[Buffer]) -> AsyncIterator[Buffer]:
    """Yield a piece's bytes, but none beyond its end. Raises 400 for a wrong size or hash."""
    start, stop = upload.span(index)
    wanted, found = upload.hashes.get(index), hashlib.sha256()
    async for piece in data:
        start += len(piece)
        if start > stop:
            break
        if wanted:
            found.update(piece)
        yield piece
    if start != stop:
        raise _wrong_size(upload, index)
    if wanted and found.hexdigest() != wanted:
        raise WebError(400, "hash", f"Piece {index} has another SHA-256.", "Send it again.")


def _wrong_size(upload: Upload, index: int) -> WebError:
    start, stop = upload.span(index)
    return invalid(f"Piece {index} has another size.", f"Send {stop - start} bytes.")


async def complete(call: Call) -> File:
    upload, to, file = await find(call)
    if file is None:
        try:
            file = await _complete(call, upload, _as_asked(call, to))
        except Failure, WebError:
            file = (await find(call))[2]  # another request may have completed it meanwhile
            if file is None:
                raise
    call.note(file.file_id, bytes_of(file.file_name))
    await call.parts.uploads.purge(upload.id)
    return file


def _as_asked(call: Call, to: Destination) -> Destination:
    """The request may resolve a conflict that has come up since the beginning."""
    on_conflict = Options.of(call.request.query).on_conflict or to.options.on_conflict
    conditions = call.conditions_at(to.folder.inode)
    conditions = to.options.conditions if conditions == Conditions() else conditions
    options = replace(to.options, on_conflict=on_conflict, conditions=conditions)
    return Destination(to.folder, to.files, options, to.leftovers, call)


async def _complete(call: Call, upload: Upload, to: Destination) -> File:
    answers = call.parts.uploads.of(upload.id).completed
    upload = await sealed(call, upload, to)
    await _must_be_sound(call, upload, to)
    done = Completed(
        replace(upload, hashes={}), await described(call, await _named(call, upload, to))
    )
    await answers.add(upload.id, done)
    return (await answers.read(upload.id) or done).file


async def _must_be_sound(call: Call, upload: Upload, to: Destination) -> None:
    """Raise 409 if a damaged copy of a piece has overwritten the good one."""
    uploads = call.parts.uploads
    doubted = await uploads.doubted(upload)
    if not doubted or not await uploads.has_file(upload):
        return
    file = await to.files.open(upload.inode)
    try:
        for index in doubted:
            if await _hash_of(file, upload, index) != upload.hashes[index]:
                text = f"Piece {index} was sent twice at the same time, once with other bytes."
                raise WebError(409, "hash", text, "Give up the upload, and begin it again.")
    finally:
        await to.files.discard(0, b"", file)


async def sealed(call: Call, upload: Upload, to: Destination) -> Upload:
    """Return the upload with a file to which nobody writes any more. Raises 409."""

    def close(known: Upload) -> Upload:
        return replace(known, state="closed") if known.state == "open" else known

    uploads = call.parts.uploads
    if needed := await uploads.needed(upload):
        text = f"{len(needed)} pieces are missing, the first is {needed[0]}."
        raise WebError(409, "incomplete", text, "Send them, and ask again.")
    stored = uploads.of(upload.id).open
    closed = await stored.change(upload.id, close)
    if closed is None:
        raise unknown()
    if closed.state == "sealed":
        return closed
    mine = await _copy(closed, to) if await uploads.is_claimed(closed) else closed
    mine = replace(mine, state="sealed")
    final = await stored.change(upload.id, lambda u: u if u.state == "sealed" else mine)
    for other in (closed, mine):
        if final is None or other.inode != final.inode:
            await uploads.drop_file(other)
    if final is None:
        raise unknown()
    return final


async def _copy(upload: Upload, to: Destination) -> Upload:
    """Move on to a clone of the file: a request that is cut off may still write to this one."""
    source = await to.files.open(upload.inode)
    try:
        async with await to.begin() as new:
            await transfer(source, new.file, 0, upload.size_bytes)
            await new.finish()
            await to.files.commit()
    finally:
        await to.files.discard(0, b"", source)
    return replace(upload, hidden=new.temporary, inode=new.attributes.inode)


async def _named(call: Call, upload: Upload, to: Destination) -> Node:
    """Give the file its name, unless another request has done so."""
    uploads = call.parts.uploads
    try:
        if await uploads.has_file(upload):
            new = await to.files.attributes(upload.inode)
            if new.size_bytes != upload.size_bytes:  # a mount has changed the hidden file
                raise unknown()
            return (await to.publish(upload.hidden, new))[0]
    except Failure, WebError:
        if await uploads.has_file(upload):
            raise
    await to.files.commit()
    return await call.finder.by_id(upload.inode)


_ONE = UPLOADS + "/{upload_id}"
_CONFLICT = {"on_conflict": OnConflict}
ROUTES = (
    Route("POST", f"{UPLOADS}/initiate", initiate, "Begin an upload", UploadState, NewUpload),
    Route("POST", f"{_ONE}/complete", complete, "Make an upload a file", File, query=_CONFLICT),
    Route("PUT", _ONE + "/{index}", put_piece, "Send one piece", body=bytes, status=204),
    Route("GET", _ONE, state, "What an upload still needs", UploadState),
    Route("DELETE", _ONE, give_up, "Give up an upload", status=204),
)
