"""The calls that move the bytes of synced files: many small ones, or parts of a large one.

Sums, tables and copied ranges reveal a file's contents, so each needs the right to read it.
A large file arrives as an upload in pieces (`dfs.gateway.web.uploads`). A batch gives it its name.
"""

import errno
import hashlib
import stat
from collections.abc import AsyncIterator

from dfs.client import OpenFile, origin, services
from dfs.daemon import memory_budget
from dfs.errors import Failure, os_failure
from dfs.files.content import claim_reading
from dfs.files.replacing import PRIVATE
from dfs.files.user_files import pieces
from dfs.gateway.web.api import uploads
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.conditions import SaveOptions
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.saving import Destination
from dfs.gateway.web.sync import originals
from dfs.gateway.web.sync.scope import Scope, answer, body_of, described, refusal_of
from dfs.gateway.web.uploads import Upload
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import deltas, messages
from dfs.remote.sync_protocol.messages import DATA_MAX_BYTES, FETCHED_MAX_BYTES, Fetched, Outlined
from dfs.rules.namespace.permissions import READ
from dfs.runtime import Buffer

CUT_MAX_BYTES = 256 << 20  # into segments, for one request
UNNAMED = b"upload"  # a batch says which name an upload gets


async def fetch(call: Call) -> Response:
    wanted = await body_of(call, messages.Fetch)
    scope, found, read_bytes = await Scope.of(call, wanted.top), [], 0
    async with scope.stamped(wanted.stamp) as stamp:
        await stamp.cover(file.folder for file in wanted.files)
        for file in wanted.files:
            try:
                node, data = await _whole(scope, file)
            except Failure as failure:
                found.append(Fetched(error=refusal_of(failure).code))
                continue
            kept = data if wanted.with_data else b""
            memory_budget.take(2 * len(kept))
            found.append(Fetched(node, hashlib.sha256(data).digest(), kept))
            if (read_bytes := read_bytes + len(data)) > DATA_MAX_BYTES:
                break
    return answer(found)


async def _whole(scope: Scope, wanted: messages.File) -> tuple[messages.Node, bytes]:
    node = await scope.child(wanted.folder, wanted.name)
    if not stat.S_ISREG(node.attributes.mode) or node.attributes.size_bytes >= FETCHED_MAX_BYTES:
        raise os_failure(errno.ESTALE)
    node.caller_for(READ)
    client, found = scope.root.client, node.attributes
    origin.note_read(found.inode)
    cached = client.known_contents(found.inode, found.data_version)
    # Without an extended attribute, S3 has not encrypted it.
    if cached is not None and services.lacks_xattrs(client, found.inode):
        return described(node), cached
    async with scope.reading(node) as file:
        return described(node), await _read(file, 0, found.size_bytes)


async def _read(file: OpenFile, offset: int, length: int) -> bytes:
    claim_reading(length)
    return b"".join([bytes(one) async for one in pieces(file, offset, offset + length)])


async def _ranges(call: Call, most_bytes: int) -> tuple[Scope, messages.Ranges]:
    wanted = await body_of(call, messages.Ranges)
    lengths = [length for _, length in wanted.ranges]
    if sum(lengths) > most_bytes or max(lengths, default=0) > DATA_MAX_BYTES:
        raise WebError(413, "too_large", "The ranges are too long.", "Ask for less.")
    memory_budget.take(2 * min(sum(lengths), DATA_MAX_BYTES))
    return await Scope.of(call, wanted.top), wanted


async def read(call: Call) -> Response:
    scope, wanted = await _ranges(call, DATA_MAX_BYTES)
    async with scope.reading(await scope.file(wanted.file)) as file:
        return answer([await _read(file, *one) for one in wanted.ranges])


async def segments(call: Call) -> Response:
    scope, wanted = await _ranges(call, CUT_MAX_BYTES)
    async with scope.reading(await scope.file(wanted.file)) as file:
        return answer([deltas.segments_of(await _read(file, *one)) for one in wanted.ranges])


async def outline(call: Call) -> Response:
    scope, wanted = await _ranges(call, 0)
    node = await scope.file(wanted.file)
    async with scope.reading(node) as file:
        return answer(await call.parts.outlines.of(file, node.attributes))


# -- uploads


async def begin_upload(call: Call) -> Response:
    wanted = await body_of(call, messages.BeginUpload)
    scope = await Scope.of(call, wanted.top)
    base = None if wanted.base is None else await scope.file(wanted.base)
    if wanted.base is not None and wanted.base.folder != wanted.folder:
        raise invalid("The base is in another folder.", "Name the file that is replaced.")
    options = SaveOptions(UNNAMED)
    to = Destination.of(call, await scope.folder(wanted.folder), options)
    id = call.parts.uploads.new_id(call.principal.account.uid, wanted.folder)
    upload = Upload(id, wanted.folder, b"", 0, wanted.size_bytes, options, is_of_device=True)
    await uploads.require_space(call, upload)
    async with await to.begin_replacing(base.attributes if base else None, mode=PRIVATE) as new:
        await new.protect_as(await originals.encrypted_class(scope, wanted))
    upload = await uploads.begin(call, upload, new)
    if base is not None and wanted.same:
        try:
            async with scope.reading(base) as source:
                await _share(scope, upload, source, wanted.same)
        except Failure:
            with scope.root.clearing_up():
                await call.parts.uploads.purge(id)
            raise
    return answer(messages.Upload(id, upload.chunk_bytes, await call.parts.uploads.needed(upload)))


async def _share(
    scope: Scope, upload: Upload, source: OpenFile, same: list[messages.Range]
) -> None:
    """Have the upload share whole chunks with its base. Their pieces are not needed then."""
    unit, shared = max(CHUNK_BYTES, upload.chunk_bytes), list[int]()
    target = await scope.root.client.open_file(upload.inode, ROOT, write=True)
    try:
        for offset, length in same:
            start = -(-offset // unit) * unit
            stop = min(offset + length, source.size_bytes, upload.size_bytes) // unit * unit
            at = start
            while at < stop and (done := await target.clone(source, at, at, stop - at)):
                at += done
            shared += range(start // upload.chunk_bytes, at // upload.chunk_bytes)
        await scope.root.finish(target)
    except BaseException:
        await scope.root.discard(0, b"", target)
        raise
    await scope.call.parts.uploads.mark_written(upload, shared)


async def put_piece(call: Call) -> Response:
    wanted = await body_of(call, messages.Piece)
    upload, to, _ = await uploads.find(call, wanted.upload)
    if wanted.index >= upload.count:
        raise invalid(f"The file has {upload.count} pieces.", "Count them from 0.")
    scope = await Scope.of(call, wanted.top)
    async with scope.reading(await scope.file(wanted.base)) as base:
        data = uploads.checked(upload, wanted.index, _joined(base, wanted.parts))
        if upload.state == "open":
            await call.parts.uploads.write(upload, wanted.index, data, to.files.caller)
    return answer(None)


async def _joined(base: OpenFile, parts: list[bytes | messages.Range]) -> AsyncIterator[Buffer]:
    claim_reading(base.size_bytes)
    for part in parts:
        if isinstance(part, bytes):
            yield part
        else:
            async for piece in pieces(base, part[0], part[0] + part[1]):
                yield piece


async def seal(call: Call) -> Response:
    upload, to, _ = await uploads.find(call, (await body_of(call, messages.Seal)).upload)
    upload = await uploads.sealed(call, upload, to)
    if not await call.parts.uploads.has_file(upload):
        raise uploads.unknown()
    return answer(Outlined((await outline_of(call, upload)).sum))


async def outline_of(call: Call, upload: Upload) -> Outlined:
    """Return the outline of a sealed upload, as far as it is known after some work."""
    root = call.files(ROOT)
    file = await root.open(upload.inode)
    try:
        return await call.parts.outlines.of(file, await root.attributes(upload.inode))
    finally:
        await root.discard(0, b"", file)


_CALLS = {
    "fetch": (fetch, "many small files, or their sums"),
    "read": (read, "ranges of a file"),
    "outline": (outline, "a file's sum and runs"),
    "segments": (segments, "the segments of runs"),
    "uploads": (begin_upload, "begin a large file"),
    "uploads/piece": (put_piece, "a piece, as a delta"),
    "uploads/seal": (seal, "end an upload, and return its sum"),
}
ROUTES = tuple(
    Route("POST", f"{API}/sync/{path}", handler, f"Sync: {summary}", bytes, bytes)
    for path, (handler, summary) in _CALLS.items()
)
