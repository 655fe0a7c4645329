"""Compresses segments as frames, and chooses their size. `segments.py` has the format. Pure.

Each frame starts without a history, which costs space. With frames of 32 KiB that is little for
binaries, but a quarter more for HTML. So a quick pass first estimates how well a segment
compresses, and the better it does, the larger are its frames. Such frames also decompress faster
for their size. The aim is that frames take less than a tenth more space than whole segments.
"""

from compression import zstd

from dfs.rules.chunk import segments
from dfs.runtime.network import Buffer

FRAME_AIM_BYTES = 32 << 10  # of data that compresses badly
ESTIMATE_LEVEL = -20  # very fast, and finds only long repetitions
FRAME_ESTIMATE_MIN_BYTES = 21 << 10  # a frame's share of the estimate
SEARCH_LOG, HASH_LOG = 2, 15  # a shorter search in frames makes up for the time of the estimate
ENTROPY_LEVEL = 1  # for data without repetitions, where a search would be in vain
GROWTH_MAX = 1.05  # beyond the estimate; more means that the frames repeat each other


class Framer:
    """Keeps zstd's memory from one segment to the next. For one thread at a time."""

    def __init__(self) -> None:
        self._estimator = zstd.ZstdCompressor(ESTIMATE_LEVEL)
        self._entropy_coder = zstd.ZstdCompressor(ENTROPY_LEVEL)
        self._for_segments = zstd.ZstdCompressor(segments.ZSTD_LEVEL)
        self._for_frames = zstd.ZstdCompressor(
            options={
                zstd.CompressionParameter.compression_level: segments.ZSTD_LEVEL,
                zstd.CompressionParameter.search_log: SEARCH_LOG,
                zstd.CompressionParameter.hash_log: HASH_LOG,
            }
        )

    def compress(self, data: Buffer) -> bytes:
        """Return the plain form of a segment's item.

        Even a single frame gets a table: its digest is far cheaper to verify than a fingerprint.
        """
        return self._as_frames(data) or segments.compress_frames([data], self._for_segments)

    def _as_frames(self, data: Buffer) -> bytes | None:
        most_frames = round(len(data) / FRAME_AIM_BYTES)
        if most_frames <= 1:
            return None
        estimate_bytes = len(segments.compress(data, self._estimator))
        count = min(most_frames, estimate_bytes // FRAME_ESTIMATE_MIN_BYTES)
        if count <= 1:
            return None
        compressor = self._for_frames if estimate_bytes < len(data) else self._entropy_coder
        frame_bytes = -(-len(data) // count)
        pieces = [data[at : at + frame_bytes] for at in range(0, len(data), frame_bytes)]
        item = segments.compress_frames(pieces, compressor)
        return item if len(item) <= GROWTH_MAX * estimate_bytes else None
