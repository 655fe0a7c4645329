/* See `ranges.h`. The originals are `Blocks.read` and `chunkserver/packs/stored_ranges.py`. */
#include "ranges.h"
#include "nowait.h"

#include <openssl/evp.h>
#include <stddef.h>
#include <sys/param.h>

enum { NONCE_BYTES = 12, TAG_BYTES = 16 };

/* Appends bytes of the file's data to the range's buffer, and returns them; or NULL. */
static uint8_t *read_cached(const File *file, uint64_t start, uint64_t length, Range *range)
{
    if (length > sizeof range->buffer - range->buffered_bytes || start + length > file->length)
        return NULL;
    struct iovec into = {range->buffer + range->buffered_bytes, length};
    range->buffered_bytes += length;
    ssize_t count = pread_nowait(file->descriptor, &into, file->data_offset + start);
    return count == (ssize_t)length ? into.iov_base : NULL;
}

/* -- replicas */

static uint64_t stored_checksum(const File *file, uint64_t block, size_t length)
{
    static uint8_t zeros[BLOCK_BYTES];
    Reader entry = reader_of((Bytes){file->checksums + block * CHECKSUM_BYTES, CHECKSUM_BYTES});
    uint64_t checksum = read_big_endian(&entry, CHECKSUM_BYTES);
    return checksum ? checksum : checksum_of(zeros, length);
}

/* Whole blocks keep their writer's checksum. A part gets a new one, once its block is verified. */
static bool read_replica(const File *file, const Read *read, Range *range)
{
    if (file->version != read->chunk.version || read->offset >= file->length)
        return false;
    uint64_t end = MIN(read->offset + read->length, file->length);
    uint64_t start = read->offset - read->offset % BLOCK_BYTES;
    uint64_t stop = MIN(roundup(end, BLOCK_BYTES), file->length);
    const uint8_t *data = read_cached(file, start, stop - start, range);
    if (!data)
        return false;
    Writer checksums = WRITER_OF(range->checksums);
    for (uint64_t at = start; at < stop; at += BLOCK_BYTES) {
        size_t block_bytes = MIN(BLOCK_BYTES, stop - at);
        uint64_t from = MAX(at, read->offset), to = MIN(at + block_bytes, end);
        uint64_t checksum = stored_checksum(file, at / BLOCK_BYTES, block_bytes);
        if (to - from < block_bytes) {
            if (checksum_of(data + (at - start), block_bytes) != checksum)
                return false;
            checksum = checksum_of(data + (from - start), to - from);
        }
        write_big_endian(&checksums, checksum, CHECKSUM_BYTES);
    }
    range->offset = read->offset;
    range->length = end - read->offset;
    range->checksum_bytes = checksums.length;
    range->parts[range->part_count++] = (Bytes){data + (read->offset - start), range->length};
    return true;
}

/* -- items of packs */

/* In place. The tag follows the data. */
static bool decrypt(const uint8_t *key, uint64_t item, uint8_t *data, int length)
{
    uint8_t nonce[NONCE_BYTES];
    Writer writer = WRITER_OF(nonce);
    write_big_endian(&writer, 0, NONCE_BYTES - sizeof item);
    write_big_endian(&writer, item, sizeof item);
    int count;
    EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
    bool is_authentic = cipher && EVP_DecryptInit_ex(cipher, EVP_aes_256_gcm(), NULL, key, nonce) > 0 &&
                        EVP_DecryptUpdate(cipher, data, &count, data, length) > 0 &&
                        EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, data + length) > 0 &&
                        EVP_DecryptFinal_ex(cipher, data + length, &count) > 0;
    EVP_CIPHER_CTX_free(cipher); /* this wipes its copy of the key */
    return is_authentic;
}

static int compare_numbers(const void *wanted, const void *listed)
{
    uint64_t left = *(const uint64_t *)wanted, right = *(const uint16_t *)listed;
    return (left > right) - (left < right);
}

/* Returns a range of a body that lies within one piece on this server, or NULL. */
static uint8_t *read_body(Held *held, const Pack *pack, uint32_t start, uint32_t length, Range *range)
{
    uint64_t piece = start / pack->piece_bytes, within = start % pack->piece_bytes;
    if (piece >= pack->piece_count || within + length > pack->piece_bytes)
        return NULL;
    const Source *source = hold(held, SOURCE_FILE, pack->handles[piece]);
    return source ? read_cached(&source->file, within, length, range) : NULL;
}

/* Sets `item` to the part's verified and decrypted item, which is not empty. */
static bool read_item(Held *held, const Part *part, Range *range, Bytes *item)
{
    const Source *source = hold(held, SOURCE_PACK, part->pack);
    if (!source || seconds_of(CLOCK_MONOTONIC) >= source->pack.valid_until)
        return false;
    const Pack *pack = &source->pack;
    const uint16_t *number = bsearch(&part->item, pack->numbers, pack->item_count, sizeof *number, compare_numbers);
    if (!number)
        return false;
    size_t at = number - pack->numbers, tag_bytes = pack->key ? TAG_BYTES : 0;
    uint32_t length = pack->offsets[at + 1] - pack->offsets[at];
    uint8_t *data = read_body(held, pack, pack->offsets[at], length, range);
    if (!data || length <= tag_bytes || checksum_of(data, length) != pack->checksums[at])
        return false;
    *item = (Bytes){data, length - tag_bytes};
    return !pack->key || decrypt(pack->key, part->item, data, item->length);
}

/* -- packed chunks. Positions count only data, and no holes. */

typedef struct {
    uint64_t start, stop; /* of what is wanted */
    uint64_t next;        /* of the next frame */
} Positions;

/* Adds the next frame to the range, if it has any of the wanted data. */
static bool offer_frame(Positions *positions, Bytes frame, uint64_t data_bytes, Bytes digest, Range *range)
{
    uint64_t position = positions->next;
    positions->next += data_bytes;
    if (positions->next <= positions->start || position >= positions->stop)
        return true;
    if (range->part_count == ITEMS_MAX)
        return false;
    if (!range->part_count)
        range->skipped = positions->start - position;
    range->digests[range->part_count].length = digest.length;
    memcpy(range->digests[range->part_count].data, digest.data, digest.length);
    range->parts[range->part_count++] = frame;
    return true;
}

static bool offer_frames(Positions *positions, const Part *part, Bytes item, Range *range)
{
    Reader frames = reader_of(item);
    if (read_big_endian(&frames, 1) != ITEM_FRAMES)
        return offer_frame(positions, item, part->length, (Bytes){part->fingerprint, FINGERPRINT_BYTES}, range);
    uint64_t end = positions->next + part->length;
    size_t count = read_big_endian(&frames, FRAME_COUNT_BYTES);
    Reader table = reader_of(read_raw(&frames, count * FRAME_ENTRY_BYTES));
    while (table.rest.length) {
        Bytes frame = read_raw(&frames, read_big_endian(&table, FRAME_LENGTH_BYTES));
        uint64_t data_bytes = read_big_endian(&table, FRAME_LENGTH_BYTES);
        require(&frames, offer_frame(positions, frame, data_bytes, read_raw(&table, CHECKSUM_BYTES), range));
    }
    return require(&frames, count && !frames.rest.length && positions->next == end);
}

static uint64_t data_before(const Recipe *recipe, uint64_t offset)
{
    size_t block = offset / BLOCK_BYTES, byte = block / CHAR_BIT;
    unsigned bit = 1u << block % CHAR_BIT;
    uint64_t whole = __builtin_popcount(recipe->blocks[byte] & (bit - 1));
    for (size_t at = 0; at < byte; at++)
        whole += __builtin_popcount(recipe->blocks[at]);
    return whole * BLOCK_BYTES + (recipe->blocks[byte] & bit ? offset % BLOCK_BYTES : 0);
}

static bool read_parts(Held *held, const Recipe *recipe, Positions *positions, Range *range)
{
    for (size_t at = 0; at < recipe->part_count && positions->next < positions->stop; at++) {
        const Part *part = &recipe->parts[at];
        Bytes item;
        if (positions->next + part->length <= positions->start)
            positions->next += part->length;
        else if (!read_item(held, part, range, &item) || !offer_frames(positions, part, item, range))
            return false;
    }
    return positions->next >= positions->stop;
}

static bool read_packed(Held *held, const Recipe *recipe, const Read *read, Range *range)
{
    if (recipe->pack != read->chunk.pack || recipe->item != read->chunk.item || read->offset >= recipe->length)
        return false;
    uint64_t start = read->offset, stop = start + read->length;
    range->has_digests = read->takes_digests && read->length < BLOCK_BYTES && stop <= recipe->length;
    if (!range->has_digests) {
        start -= start % BLOCK_BYTES;
        stop = MIN(roundup(stop, BLOCK_BYTES), recipe->length);
        range->checksum_bytes = howmany(stop - start, BLOCK_BYTES) * CHECKSUM_BYTES;
        memcpy(range->checksums, recipe->checksums + start / BLOCK_BYTES * CHECKSUM_BYTES, range->checksum_bytes);
    }
    range->length = stop - start;
    Positions positions = {.start = data_before(recipe, start), .stop = data_before(recipe, stop)};
    bool has_hole = positions.stop - positions.start != range->length;
    if (has_hole || !read_parts(held, recipe, &positions, range))
        return false;
    range->offset = range->has_digests ? start - range->skipped : start;
    return true;
}

bool read_range(Held *held, const Read *read, Range *range)
{
    memset(range, 0, offsetof(Range, checksums));
    const Source *source = hold(held, read->chunk.is_packed ? SOURCE_RECIPE : SOURCE_FILE, read->chunk.handle);
    if (!source)
        return false;
    return read->chunk.is_packed ? read_packed(held, &source->recipe, read, range)
                                 : read_replica(&source->file, read, range);
}
