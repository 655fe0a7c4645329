/* Decompresses and verifies a chunkserver's answer to one read (C5). Pure.
 *
 * The answer is a `ChunkRanges` of `dfs/messages/batched_reads.py`. Whatever its bytes are, it unpacks to
 * at most COVERED_MAX_BYTES. The twin is `_decode` in `dfs/client/chunks/batched_reads.py`.
 */
#pragma once
#include <zstd.h>

#include "dfs/rules/chunk/_formats.h"
#include "dfs/net/rpc/lanes/wire.h"

enum { ANSWER_MAX_BYTES = COVERED_MAX_BYTES + 8192 }; /* with its prefix and header */

/* One thread's memory for packed data. It begins as zeros, and is allocated at its first use. */
typedef struct {
    ZSTD_DCtx *zstd;
    uint8_t *plain;
} Unpacker;

/* Returns that range of the chunk, within the frame or the unpacker. NULL unless the answer has all of it,
 * verified. */
const uint8_t *verified_range(Unpacker *, const Frame *answer, uint64_t offset, size_t length);
void free_unpacker(Unpacker *);
