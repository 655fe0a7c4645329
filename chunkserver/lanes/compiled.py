"""The `Engine` of real servers. It flattens sources into the arrays of `sources.h`.

Importing it raises ImportError if the extension was not built.
"""

import struct
from array import array
from collections.abc import Iterable
from functools import partial
from itertools import starmap

from chunkserver.disk.format import DATA_OFFSET
from chunkserver.lanes._native import Sources, Thread
from chunkserver.lanes.engine import Kind, OpenFile, ServerLane
from chunkserver.packs.reader import Key, OpenPack
from dfs.layout import BLOCK_BYTES
from dfs.rules.chunk.recipes import Recipe
from dfs.runtime.network import Stream
from dfs.runtime.real.disk import RealFile
from dfs.runtime.real.lane import open_compiled

_PART = struct.Struct("=32sQQQ")


class CompiledEngine:
    def __init__(self) -> None:
        self._sources = Sources()

    def open_lane(self, stream: Stream, received: bytes) -> ServerLane | None:
        return open_compiled(partial(Thread, self._sources), stream, received)

    def publish_file(self, file: OpenFile) -> None:
        assert isinstance(file.file, RealFile)
        descriptor = file.file.fileno()
        self._sources.publish_file(
            file.handle, file.version, descriptor, DATA_OFFSET, file.length_bytes, file.checksums
        )

    def publish_pack(self, pack: OpenPack) -> None:
        body, index = pack.body, pack.items
        self._sources.publish_pack(
            body.pack,
            pack.valid_until,
            body.piece_bytes,
            array("Q", body.handles).tobytes(),
            index.numbers.tobytes(),
            index.offsets.tobytes(),
            index.checksums.tobytes(),
            pack.cipher.pack_key,
        )

    def publish_recipe(self, at: Key, recipe: Recipe) -> None:
        length_bytes, blocks, checksums = recipe.shape
        bitmap_bytes = length_bytes // BLOCK_BYTES // 8 + 1
        self._sources.publish_recipe(
            recipe.handle,
            at,
            length_bytes,
            blocks.to_bytes(bitmap_bytes, "little"),
            checksums,
            b"".join(starmap(_PART.pack, recipe.parts)),
        )

    def revoke(self, kind: Kind, number: int) -> None:
        self._sources.revoke(kind, number)

    def take_used(self) -> Iterable[int]:
        return array("Q", self._sources.take_used())
