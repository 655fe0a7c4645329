/* Sends the kernel's reads on lanes, and answers them. See `reads.h`. */
#include "reads.h"

#include <sys/eventfd.h>

#define FIRST_ID (1ULL << 63) /* Python's requests have lower ones */
#define EACH(type, name, array) for (type *name = (array); name < (array) + Py_ARRAY_LENGTH(array); name++)

double boottime(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

bool parse_request(Bytes bytes, Request *request)
{
    if (bytes.length != sizeof *request)
        return false;
    memcpy(request, bytes.data, sizeof *request);
    bool is_read = request->header.opcode == FUSE_READ && request->header.len == sizeof *request;
    return is_read && request->read.size && request->read.size <= READ_MAX_BYTES;
}

/* -- grants */

static bool covers(const Grant *grant, const Request *request)
{
    u64 offset = request->read.offset, within = offset % CHUNK_BYTES, length = request->read.size;
    if (!grant->lane || grant->inode != request->header.nodeid || grant->file_handle != request->read.fh)
        return false;
    if (offset < grant->start || offset >= grant->stop || length > grant->stop - offset)
        return false;
    if (within + length > CHUNK_BYTES)
        return false;
    for (u64 block = within / BLOCK_BYTES; block * BLOCK_BYTES < within + length; block++)
        if (!(grant->blocks[BITMAP_BYTES - 1 - block / 8] >> block % 8 & 1))
            return false;
    return true;
}

/* The chunks of one handle follow each other. The factors only keep handles and sources apart. */
static Grant *slot_of(Carrier *carrier, const Request *request, u64 source)
{
    u64 key = request->read.fh * 631 + source * 127 + request->read.offset / CHUNK_BYTES;
    return &carrier->grants[key % GRANTS_MAX];
}

/* -- returning reads to Python */

/* Under the lock. */
static void give_back(Carrier *carrier, Read *read, Cause cause)
{
    read->state = RETURNED;
    read->cause = cause;
    eventfd_write(carrier->wakeup, 1);
}

static bool is_of(const Read *read, u64 inode)
{
    return inode == ALL_INODES || read->request.header.nodeid == inode;
}

void revoke_inode(Carrier *carrier, u64 inode)
{
    pthread_mutex_lock(&carrier->lock);
    EACH(Grant, grant, carrier->grants)
        if (inode == ALL_INODES || grant->inode == inode)
            grant->lane = NULL;
    EACH(Read, read, carrier->reads) {
        if (read->state == SENT && is_of(read, inode))
            give_back(carrier, read, REVOKED);
        while (read->state == ANSWERING && is_of(read, inode))
            pthread_cond_wait(&carrier->answered, &carrier->lock);
    }
    pthread_mutex_unlock(&carrier->lock);
}

size_t return_late_reads(Carrier *carrier)
{
    Read *late[READS_MAX];
    size_t awaited = 0, late_count = 0;
    double now_s = boottime();
    pthread_mutex_lock(&carrier->lock);
    EACH(Read, read, carrier->reads) {
        if (read->state == SENT && now_s >= read->late_s)
            give_back(carrier, late[late_count++] = read, LATE);
        awaited += read->state == SENT;
    }
    pthread_mutex_unlock(&carrier->lock);
    for (size_t at = 0; at < late_count; at++) /* or they would stay in the queue of a slow disk */
        lane_try_send(&late[at]->lane->lane, FRAME_CANCEL, late[at]->id, (Bytes){(uint8_t *)"", 0});
    return awaited;
}

static void forget_lane(Lane *ended)
{
    MountLane *lane = (MountLane *)ended;
    Carrier *carrier = lane->carrier;
    pthread_mutex_lock(&carrier->lock);
    EACH(Grant, grant, carrier->grants)
        if (grant->lane == lane || grant->next_lane == lane)
            grant->lane = NULL;
    EACH(Read, read, carrier->reads)
        if (read->state == SENT && read->lane == lane)
            give_back(carrier, read, DISCONNECTED);
    pthread_mutex_unlock(&carrier->lock);
    free_unpacker(&lane->unpacker);
}

size_t take_back(Carrier *carrier, Read *into)
{
    size_t count = 0;
    pthread_mutex_lock(&carrier->lock);
    EACH(Read, read, carrier->reads)
        if (read->state == RETURNED) {
            into[count++] = *read;
            read->state = FREE;
        }
    pthread_mutex_unlock(&carrier->lock);
    return count;
}

/* -- submitting */

static bool send_request(const Grant *grant, const Request *request, u64 id)
{
    uint8_t header[128 + TOKEN_MAX_BYTES];
    Writer writer = WRITER_OF(header);
    write_message(&writer, READ_CHUNKS, 3);
    write_array(&writer, 1);
    write_message(&writer, READ_CHUNK, 6);
    write_number(&writer, grant->chunk);
    write_number(&writer, grant->version);
    write_number(&writer, request->read.offset % CHUNK_BYTES);
    write_number(&writer, request->read.size);
    if (grant->has_recipe) {
        write_array(&writer, 2);
        write_number(&writer, grant->pack);
        write_number(&writer, grant->item);
    } else {
        write_big_endian(&writer, MSGPACK_NIL, 1);
    }
    write_bytes(&writer, (Bytes){grant->token, grant->token_bytes});
    write_big_endian(&writer, MSGPACK_FALSE, 1); /* ahead */
    write_big_endian(&writer, MSGPACK_TRUE, 1);  /* takes_digests */
    return !writer.has_failed && lane_try_send(&grant->lane->lane, FRAME_REQUEST, id, written(&writer));
}

/* Under the lock. Only a lane whose thread is still to call `forget_lane` gets into the tables. */
static bool is_running(const MountLane *lane) { return lane->lane.has_thread && !lane->lane.has_ended; }

/* Under the lock. */
static Read *enter(Carrier *carrier, const Request *request, const Grant *grant)
{
    size_t at = 0;
    while (at < READS_MAX && carrier->reads[at].state != FREE)
        at++;
    if (at == READS_MAX || !is_running(grant->lane) || !is_running(grant->next_lane))
        return NULL;
    double now_s = boottime();
    if (now_s < grant->reuse_until_s) {
        Grant *kept = slot_of(carrier, request, grant->source);
        *kept = *grant;
        kept->lane = grant->next_lane;
        kept->next_lane = grant->lane;
        kept->last_offset = request->read.offset;
        kept->last_bytes = request->read.size;
    }
    carrier->reads[at] = (Read){
        .state = SENT,
        .id = FIRST_ID + carrier->submitted++ * READS_MAX + at,
        .lane = grant->lane,
        .sent_s = now_s,
        .late_s = now_s + grant->patience_s,
        .deadline_s = grant->deadline_s,
        .request = *request,
    };
    return &carrier->reads[at];
}

bool submit(Carrier *carrier, const Request *request, const Grant *grant)
{
    if (!covers(grant, request))
        return false;
    pthread_mutex_lock(&carrier->lock);
    Read *read = enter(carrier, request, grant);
    pthread_mutex_unlock(&carrier->lock);
    if (read && !send_request(grant, request, read->id)) {
        pthread_mutex_lock(&carrier->lock);
        if (read->state == SENT)
            give_back(carrier, read, DISCONNECTED);
        pthread_mutex_unlock(&carrier->lock);
    }
    return read != NULL;
}

bool submit_if_granted(Carrier *carrier, const Request *request, u64 distance_min)
{
    Grant grant = {0};
    pthread_mutex_lock(&carrier->lock);
    for (u64 source = 0; source < SOURCES_MAX && !grant.lane; source++)
        if (covers(slot_of(carrier, request, source), request))
            grant = *slot_of(carrier, request, source);
    pthread_mutex_unlock(&carrier->lock);
    u64 offset = request->read.offset;
    u64 distance = Py_MAX(offset, grant.last_offset) - Py_MIN(offset, grant.last_offset);
    bool is_large = request->read.size >= LARGE_BYTES;
    bool is_like_last = is_large == (grant.last_bytes >= LARGE_BYTES) && (is_large || distance >= distance_min);
    return is_like_last && boottime() < grant.reuse_until_s && submit(carrier, request, &grant);
}

/* -- answering, in the thread of a lane */

/* Under the lock. */
static Read *awaited_read(MountLane *lane, u64 id)
{
    Read *read = &lane->carrier->reads[id % READS_MAX];
    return read->state == SENT && read->id == id && read->lane == lane ? read : NULL;
}

/* Under the lock. Returns the read if the kernel may get this answer. */
static Read *begin_answer(MountLane *lane, const Frame *answer, bool is_verified)
{
    double now_s = boottime();
    Read *read = awaited_read(lane, answer->id);
    if (!read)
        return NULL;
    if (!is_verified || now_s >= read->deadline_s) {
        give_back(lane->carrier, read, is_verified ? EXPIRED : FAILED);
        return NULL;
    }
    Counts *counts = &lane->counts[read->request.read.size >= LARGE_BYTES];
    counts->reads++;
    counts->read_bytes += read->request.read.size;
    counts->fetched_bytes += answer->payload.length;
    counts->seconds += now_s - read->sent_s;
    read->state = ANSWERING;
    return read;
}

static void answer_kernel(Carrier *carrier, Read *read, const uint8_t *data)
{
    size_t length = read->request.read.size;
    struct fuse_out_header header = {.len = sizeof header + length, .unique = read->request.header.unique};
    struct iovec parts[] = {{&header, sizeof header}, {(void *)data, length}};
    if (writev(carrier->device, parts, 2) < 0 && errno != ENOENT && errno != ENODEV) /* it is aborted */
        perror("fuse: the kernel does not take an answer");
    pthread_mutex_lock(&carrier->lock);
    read->state = FREE;
    pthread_cond_signal(&carrier->answered);
    pthread_mutex_unlock(&carrier->lock);
}

static bool take_frame(Lane *base, const Frame *frame)
{
    MountLane *lane = (MountLane *)base;
    Carrier *carrier = lane->carrier;
    if (frame->id < FIRST_ID)
        return false;
    if (frame->kind == FRAME_PONG) /* the server reports progress */
        return true;

    pthread_mutex_lock(&carrier->lock);
    Read *read = awaited_read(lane, frame->id);
    struct fuse_read_in range = read ? read->request.read : (struct fuse_read_in){0};
    pthread_mutex_unlock(&carrier->lock);
    if (!read)
        return true;
    const uint8_t *data = verified_range(&lane->unpacker, frame, range.offset % CHUNK_BYTES, range.size);

    pthread_mutex_lock(&carrier->lock);
    read = begin_answer(lane, frame, data != NULL);
    pthread_mutex_unlock(&carrier->lock);
    if (read)
        answer_kernel(carrier, read, data);
    return true;
}

const LaneRole MOUNT_LANE = {.frame_max_bytes = ANSWER_MAX_BYTES, .take = take_frame, .ended = forget_lane};
