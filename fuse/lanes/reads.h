/* The kernel's reads that are on lanes, and the grants under which a run may add more.
 *
 * `dfs/client/lanes` decides, and `tests/simulation/mount_lanes.py` is the twin. Only the thread of the
 * event loop submits, revokes and takes back. The threads of the lanes answer.
 *
 * Invariants:
 * - A submitted read is either answered or returned, once. An answer has all requested bytes, verified.
 * - Whether a read is revoked or past its deadline is checked after its data has been verified.
 * - Once `revoke_inode` has returned, no earlier read of the inode is answered here.
 * - An id is used once, so a late answer never matches a later read.
 * - Nobody holds `lock` while sending, verifying or answering.
 */
#pragma once
#include "dfs/net/rpc/lanes/lane.h"

#include <linux/fuse.h>

#include "answers.h"

enum {
    CHUNK_BYTES = 64 << 20,
    BITMAP_BYTES = CHUNK_BYTES / BLOCK_BYTES / 8,
    TOKEN_MAX_BYTES = 512,
    SOURCES_MAX = 8, /* an overlay and its bases */
    GRANTS_MAX = 1021,
    READS_MAX = 128,
    LARGE_BYTES = 256 << 10, /* as in `dfs/client/chunks/hedging.py` */
    ALL_INODES = 0,
};

typedef unsigned long long u64;

/* `Cause`, `Counts` and `Grant` are described in `dfs/client/lanes/carrier.py`. */
typedef enum { REVOKED, EXPIRED, LATE, FAILED, DISCONNECTED } Cause;

typedef struct {
    u64 reads, read_bytes, fetched_bytes;
    double seconds;
} Counts;

typedef struct Carrier Carrier;

typedef struct {
    Lane lane;
    Carrier *carrier;
    Unpacker unpacker;
    Counts counts[2]; /* of small and large reads; under the carrier's lock */
} MountLane;

typedef struct {
    MountLane *lane;      /* NULL for no grant */
    MountLane *next_lane; /* the same, or another to that server; the two take turns */
    u64 inode, file_handle, start, stop, source;
    u64 chunk, version, pack, item;
    bool has_recipe;
    double patience_s, reuse_until_s, deadline_s;
    u64 last_offset, last_bytes; /* of the latest read */
    size_t token_bytes;
    uint8_t blocks[BITMAP_BYTES], token[TOKEN_MAX_BYTES];
} Grant;

typedef struct {
    struct fuse_in_header header;
    struct fuse_read_in read;
} Request;

typedef struct {
    enum { FREE, SENT, ANSWERING, RETURNED } state;
    Cause cause; /* of its return */
    u64 id;
    MountLane *lane;
    double sent_s, late_s, deadline_s;
    Request request;
} Read;

struct Carrier {
    PyObject_HEAD
    int device, wakeup; /* /dev/fuse and an eventfd, which Python owns */
    pthread_mutex_t lock;
    pthread_cond_t answered;
    u64 submitted;
    Read reads[READS_MAX];
    Grant grants[GRANTS_MAX]; /* a hash table, in which a new grant replaces whatever has its slot */
};

extern const LaneRole MOUNT_LANE;

double boottime(void);
/* Returns false unless the bytes are a READ whose length fits a lane. */
bool parse_request(Bytes, Request *);
/* These return false if the request stays with the caller. */
bool submit(Carrier *, const Request *, const Grant *);
bool submit_if_granted(Carrier *, const Request *, u64 distance_min);

void revoke_inode(Carrier *, u64 inode);
/* Cancels them at their servers. Returns how many reads are still awaited. */
size_t return_late_reads(Carrier *);
/* Moves the returned reads into an array of READS_MAX. Returns their number. */
size_t take_back(Carrier *, Read *into);
