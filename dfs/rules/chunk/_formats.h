/* What compiled modules need of `dfs/layout.py`, `checksums.py` and `segments.py`. */
#pragma once
#include <stdint.h>
#include <xxhash.h>

/* Some builds of the library have this one, which uses the widest vectors of the processor. */
extern XXH64_hash_t XXH3_64bits_dispatch(const void *, size_t) __attribute__((weak, visibility("default")));

static inline uint64_t checksum_of(const void *data, size_t length)
{
    return XXH3_64bits_dispatch ? XXH3_64bits_dispatch(data, length) : XXH3_64bits(data, length);
}

enum {
    BLOCK_BYTES = 64 << 10,
    SEGMENT_MAX_BYTES = 256 << 10,
    CHECKSUM_BYTES = 8,
    FINGERPRINT_BYTES = 32,
    READ_MAX_BYTES = 1 << 20, /* of one read on a lane */
    /* The whole blocks of such a read, and the whole segments of those. */
    COVERED_MAX_BYTES = READ_MAX_BYTES + 2 * BLOCK_BYTES + 2 * SEGMENT_MAX_BYTES,
};

enum { ITEM_RAW, ITEM_ZSTD, ITEM_FRAMES }; /* the first byte of an item */

/* ITEM_FRAMES is followed by the number of frames, and by an entry for each: its stored length, the length of
 * its data, and the checksum of its data. */
enum {
    FRAME_COUNT_BYTES = 1,
    FRAME_LENGTH_BYTES = 4,
    FRAME_ENTRY_BYTES = 2 * FRAME_LENGTH_BYTES + CHECKSUM_BYTES,
};
