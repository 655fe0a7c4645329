"""Answers `ReadTables`, with which clients validate the blocks in their disk caches.

Each chunk is checked as for a single `ReadTable`, and fails by itself.
"""

import logging

from chunkserver.disk.entries import TOGETHER
from chunkserver.disk.store import Store
from chunkserver.packs.service import PackService
from chunkserver.resync.member import ResyncMember
from dfs.errors import Code, Failure
from dfs.messages.chunks import TABLES_MAX, ChecksumTables, ReadTable, ReadTables
from dfs.net.rpc import Request

log = logging.getLogger(__name__)


async def read_tables(
    store: Store, member: ResyncMember, packs: PackService, request: Request
) -> ChecksumTables:
    """Handle the request."""
    message: ReadTables = request.message
    if len(message.chunks) > TABLES_MAX:
        raise Failure(Code.BAD_MESSAGE, f"a request names {TABLES_MAX} tables at most")
    tables = []
    for first in range(0, len(message.chunks), TOGETHER):
        chunks = message.chunks[first : first + TOGETHER]
        await store.open_together(chunk.handle for chunk in chunks if chunk.recipe is None)
        tables += [await _table(member, packs, chunk) for chunk in chunks]
    return ChecksumTables(tuple(tables))


async def _table(member: ResyncMember, packs: PackService, chunk: ReadTable) -> bytes:
    try:
        if chunk.recipe is None:
            return b"".join((await member.table(chunk)).payload)
        recipe = await packs.reader.recipe(chunk.handle, chunk.recipe)
    except Failure as failure:
        log.debug("no table of chunk %x: %s", chunk.handle, failure.message)
        return b""
    _, _, checksums = recipe.shape
    return checksums
