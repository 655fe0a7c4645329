/* What the lanes of one server may read: files, packs and recipes, as Python has published them.
 *
 * Invariants:
 * - A source has its own copy of everything, also of its descriptor. Only its state changes.
 * - It is freed when it is revoked and its last reader has released it.
 * - The lock is never held during a system call. So revoking waits for no disk and no peer.
 */
#pragma once
#include "dfs/net/rpc/lanes/lane.h"

#include "dfs/rules/chunk/_formats.h"

enum { KEY_BYTES = 32, HELD_MAX = 64 };

typedef enum { SOURCE_FILE, SOURCE_PACK, SOURCE_RECIPE } SourceKind; /* `Kind` in `engine.py` */

/* A replica, or a copy or piece of a pack. A checksum of 0 marks a hole. */
typedef struct {
    int descriptor;
    uint64_t version, length, data_offset;
    const uint8_t *checksums;
} File;

/* One body of a pack, with the arrays of its `Index`. */
typedef struct {
    double valid_until; /* CLOCK_MONOTONIC */
    uint64_t piece_bytes;
    size_t item_count, piece_count;
    const uint16_t *numbers;
    const uint32_t *offsets; /* one more than items */
    const uint64_t *checksums, *handles;
    const uint8_t *key; /* or NULL */
} Pack;

typedef struct {
    uint8_t fingerprint[FINGERPRINT_BYTES];
    uint64_t length, pack, item;
} Part;

typedef struct {
    uint64_t pack, item, length;
    size_t part_count;
    const Part *parts;
    const uint8_t *blocks; /* the bitmap of those with data, little-endian */
    const uint8_t *checksums;
} Recipe;

typedef struct Source Source;
struct Source {
    SourceKind kind;
    uint64_t number; /* of a pack; otherwise a handle */
    union {
        File file;
        Pack pack;
        Recipe recipe;
    };
    /* Its state, which belongs to `sources.c`. */
    Source *next;
    atomic_size_t references;
    bool is_revoked;
    uint64_t used_in_round;
    size_t copied_words;
    uint64_t copies[]; /* what the pointers above point to */
};

typedef struct Sources Sources;
extern PyTypeObject SourcesType;

/* The sources of one answer. */
typedef struct {
    Sources *table;
    size_t count;
    Source *sources[HELD_MAX];
} Held;

/* Returns NULL if there is no such source, or if too many are held. */
const Source *hold(Held *, SourceKind, uint64_t number);
/* Releases all. Returns whether none was revoked meanwhile, so that what was read is valid. */
bool release(Held *);
