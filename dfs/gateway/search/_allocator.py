"""Has the C library return the index's large buffers to the system when they are freed.

tantivy starts new threads for each commit and purge, and each takes buffers of several MiB. Once
glibc has freed such a buffer, it takes later ones from the arena of the thread, and keeps them
there. There are up to eight arenas for each processor, so even a tiny index would hold hundreds of
MiB. A fixed threshold turns that off.
"""

from __future__ import annotations

import ctypes

M_MMAP_THRESHOLD = -3  # of mallopt(3)
MAPPED_BYTES = 512 << 10


def map_large_buffers() -> None:
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):
        libc.mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES)
