/* See `answers.h`. */
#include "answers.h"

#include <openssl/sha.h>
#include <stdlib.h>
#include <sys/param.h>

/* `RangeData`. The readers stand at the first elements of its arrays. */
typedef struct {
    uint64_t offset, length, skipped;
    Bytes checksums;
    size_t item_count, digest_count;
    Reader items, digests;
} Range;

static bool parse(Bytes header, Range *range)
{
    enum { OLDEST_FIELDS = 5 };
    Reader reader = reader_of(header);
    read_message(&reader, CHUNK_RANGES, 1);
    require(&reader, read_array(&reader) == 1);
    size_t fields = read_message(&reader, RANGE_DATA, OLDEST_FIELDS);
    range->offset = read_number(&reader);
    range->length = read_number(&reader);
    range->checksums = read_bytes(&reader);
    range->item_count = read_array(&reader);
    range->items = reader;
    for (size_t at = 0; at < range->item_count && !reader.has_failed; at++)
        read_number(&reader);
    range->skipped = read_number(&reader);
    range->digest_count = fields > OLDEST_FIELDS ? read_array(&reader) : 0;
    range->digests = reader;
    require(&reader, !range->digest_count || range->digest_count == range->item_count);
    return require(&reader, range->length <= COVERED_MAX_BYTES && range->skipped < SEGMENT_MAX_BYTES);
}

static bool has_checksums(const uint8_t *data, const Range *range)
{
    Reader checksums = reader_of(range->checksums);
    for (size_t at = 0, piece; at < range->length; at += piece) {
        piece = MIN(range->length - at, BLOCK_BYTES - (range->offset + at) % BLOCK_BYTES);
        require(&checksums, read_big_endian(&checksums, CHECKSUM_BYTES) == checksum_of(data + at, piece));
    }
    return require(&checksums, !checksums.rest.length);
}

static bool has_digest(const uint8_t *data, size_t length, Bytes digest)
{
    if (digest.length == CHECKSUM_BYTES) {
        Reader reader = reader_of(digest);
        return read_big_endian(&reader, CHECKSUM_BYTES) == checksum_of(data, length);
    }
    uint8_t fingerprint[FINGERPRINT_BYTES];
    return digest.length == FINGERPRINT_BYTES && SHA256(data, length, fingerprint) &&
           !memcmp(fingerprint, digest.data, FINGERPRINT_BYTES);
}

/* Returns the length of the item's data, or 0 if it is malformed. */
static size_t unpack_item(ZSTD_DCtx *zstd, Bytes item, uint8_t *into, size_t most)
{
    Reader reader = reader_of(item);
    uint64_t form = read_big_endian(&reader, 1);
    Bytes body = reader.rest;
    if (form == ITEM_ZSTD) {
        size_t length = ZSTD_decompressDCtx(zstd, into, most, body.data, body.length);
        return ZSTD_isError(length) ? 0 : length;
    }
    if (form != ITEM_RAW || body.length > most)
        return 0;
    memcpy(into, body.data, body.length);
    return body.length;
}

/* Returns the range's data, or NULL. Items that have digests are verified. */
static const uint8_t *unpack(Unpacker *unpacker, Range *range, Bytes payload)
{
    if (!unpacker->zstd)
        unpacker->zstd = ZSTD_createDCtx();
    if (!unpacker->plain)
        unpacker->plain = malloc(COVERED_MAX_BYTES);
    if (!unpacker->zstd || !unpacker->plain)
        return NULL;
    Reader items = reader_of(payload);
    size_t filled = 0;
    for (size_t at = 0; at < range->item_count; at++) {
        uint8_t *into = unpacker->plain + filled;
        Bytes item = read_raw(&items, read_number(&range->items));
        size_t length = unpack_item(unpacker->zstd, item, into, COVERED_MAX_BYTES - filled);
        if (!length || (range->digest_count && !has_digest(into, length, read_bytes(&range->digests))))
            return NULL;
        filled += length;
    }
    return range->skipped + range->length <= filled ? unpacker->plain + range->skipped : NULL;
}

const uint8_t *verified_range(Unpacker *unpacker, const Frame *answer, uint64_t offset, size_t length)
{
    Range range;
    if (answer->kind != FRAME_REPLY || !parse(answer->header, &range))
        return NULL;
    if (range.digest_count) {
        bool is_asked = range.offset + range.skipped == offset && range.length == length;
        return is_asked && length < BLOCK_BYTES ? unpack(unpacker, &range, answer->payload) : NULL;
    }
    size_t before = range.item_count ? offset % BLOCK_BYTES : 0;
    if (range.offset != offset - before || range.length < before + length)
        return NULL;
    const uint8_t *data = NULL;
    if (range.item_count)
        data = unpack(unpacker, &range, answer->payload);
    else if (range.length == answer->payload.length)
        data = answer->payload.data;
    return data && has_checksums(data, &range) ? data + before : NULL;
}

void free_unpacker(Unpacker *unpacker)
{
    ZSTD_freeDCtx(unpacker->zstd);
    free(unpacker->plain);
    *unpacker = (Unpacker){0};
}
