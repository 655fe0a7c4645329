/* Makes the answer to one read from the page cache. It is the answer that Python would give.
 *
 * Anything unusual returns false: a missing source, data that is not cached, damage, a hole in a
 * packed chunk. Python then handles the request, and reports what is wrong.
 */
#pragma once
#include "sources.h"

enum {
    ITEMS_MAX = 128, /* frames in one answer; nearly all have 16 KiB of data or more */
    ITEM_OVERHEAD_BYTES = 64,
    CHECKSUMS_MAX_BYTES = (READ_MAX_BYTES / BLOCK_BYTES + 1) * CHECKSUM_BYTES,
};

/* What a token covers. */
typedef struct {
    uint64_t handle, version, pack, item;
    bool is_packed;
} Chunk;

/* It has between 1 and READ_MAX_BYTES. */
typedef struct {
    Chunk chunk;
    uint64_t offset, length;
    bool takes_digests;
} Read;

typedef struct {
    size_t length;
    uint8_t data[FINGERPRINT_BYTES];
} Digest;

/* `RangeData` and its payload. It points into no source, so it outlives them. */
typedef struct {
    uint64_t offset, length, skipped;
    size_t checksum_bytes, part_count, buffered_bytes;
    bool has_digests;
    uint8_t checksums[CHECKSUMS_MAX_BYTES];
    Bytes parts[ITEMS_MAX]; /* the items, or the bytes of a replica */
    Digest digests[ITEMS_MAX];
    uint8_t buffer[COVERED_MAX_BYTES + ITEMS_MAX * ITEM_OVERHEAD_BYTES];
} Range;

/* `range` need not be initialized. The caller releases `held` in any case. */
bool read_range(Held *held, const Read *, Range *range);

static inline double seconds_of(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}
