/* The thread of a lane. See `lane.h`. */
#include "lane.h"

#include <poll.h>
#include <signal.h>
#include <sys/socket.h>

#include "dfs/runtime/real/_tls.h"

#define MAGIC_AND_VERSION 0x6466735201 /* "dfsR", 1 */
enum {
    PREFIX_BYTES = 24,
    AHEAD_BYTES = 16 << 10, /* that are received beyond the current frame, and moved later */
    RELAY_BYTES = 256 << 10,
    RELAYS_MAX = 16, /* frames of Python in a row */
    WIPE_MS = 1000,
    WIPED_STACK_BYTES = 64 << 10, /* `_tls.c` joins small buffers there */
};

static const TlsCalls *tls;

/* Sets all but the frame's pointers. Returns false for what is no frame of this version. */
static bool parse_prefix(const uint8_t *prefix, Frame *frame)
{
    Reader reader = reader_of((Bytes){prefix, PREFIX_BYTES});
    require(&reader, read_big_endian(&reader, 5) == MAGIC_AND_VERSION);
    frame->kind = read_big_endian(&reader, 1);
    require(&reader, read_big_endian(&reader, 2) == 0);
    frame->id = read_big_endian(&reader, 8);
    frame->header.length = read_big_endian(&reader, 4);
    frame->payload.length = read_big_endian(&reader, 4);
    return !reader.has_failed;
}

static void write_prefix(uint8_t *prefix, FrameKind kind, uint64_t id, size_t header, size_t payload)
{
    Writer writer = {.data = prefix, .capacity = PREFIX_BYTES};
    write_big_endian(&writer, MAGIC_AND_VERSION, 5);
    write_big_endian(&writer, kind, 1);
    write_big_endian(&writer, 0, 2);
    write_big_endian(&writer, id, 8);
    write_big_endian(&writer, header, 4);
    write_big_endian(&writer, payload, 4);
}

static uint64_t length_of(const Frame *frame)
{
    return PREFIX_BYTES + (uint64_t)frame->header.length + frame->payload.length;
}

/* -- the two sockets. A transfer returns its bytes, and ends the lane if it fails. */

/* Wakes the thread, and shows Python the end of the stream. */
static void end(Lane *lane)
{
    if (!atomic_exchange(&lane->has_ended, true))
        shutdown(lane->python, SHUT_RDWR);
}

static size_t tls_result(Lane *lane, ssize_t result)
{
    if (result < 0)
        end(lane);
    return Py_MAX(result, 0);
}

static size_t socket_result(Lane *lane, ssize_t result)
{
    if (!result || (result < 0 && errno != EAGAIN && errno != EINTR))
        end(lane);
    return Py_MAX(result, 0);
}

static void wait_for(Lane *lane, int descriptor, short event)
{
    struct pollfd watched[] = {{descriptor, event, 0}, {lane->python, 0, 0}};
    poll(watched, 2, -1);
    if (watched[1].revents)
        end(lane);
}

/* -- to the peer, under `sending` */

static size_t send_some(Lane *lane, struct iovec *parts, size_t count)
{
    if (lane->session)
        return tls_result(lane, tls->send(lane->session, parts, count));
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = count};
    return socket_result(lane, sendmsg(lane->peer, &message, MSG_NOSIGNAL));
}

static void send_all(Lane *lane, struct iovec *parts, size_t count)
{
    for (bool has_waited = false; !lane->has_ended; has_waited = true) {
        size_t sent = send_some(lane, parts, count);
        lane->activity += has_waited && sent;
        for (; count && sent >= parts->iov_len; parts++, count--)
            sent -= parts->iov_len;
        if (!count)
            return;
        *parts = (struct iovec){(char *)parts->iov_base + sent, parts->iov_len - sent};
        wait_for(lane, lane->peer, POLLOUT);
    }
}

static struct iovec part_of(Bytes bytes) { return (struct iovec){(void *)bytes.data, bytes.length}; }

bool lane_send(Lane *lane, FrameKind kind, uint64_t id, Bytes header, const Bytes *payload, size_t count)
{
    if (count > LANE_PARTS_MAX) {
        end(lane);
        return false;
    }
    uint8_t prefix[PREFIX_BYTES];
    struct iovec parts[2 + LANE_PARTS_MAX];
    size_t payload_bytes = 0;
    parts[0] = (struct iovec){prefix, PREFIX_BYTES};
    parts[1] = part_of(header);
    for (size_t at = 0; at < count; at++) {
        parts[2 + at] = part_of(payload[at]);
        payload_bytes += payload[at].length;
    }
    write_prefix(prefix, kind, id, header.length, payload_bytes);
    pthread_mutex_lock(&lane->sending);
    send_all(lane, parts, 2 + count);
    pthread_mutex_unlock(&lane->sending);
    return !lane->has_ended;
}

bool lane_try_send(Lane *lane, FrameKind kind, uint64_t id, Bytes header)
{
    uint8_t prefix[PREFIX_BYTES];
    struct iovec parts[] = {{prefix, PREFIX_BYTES}, part_of(header)};
    write_prefix(prefix, kind, id, header.length, 0);
    if (pthread_mutex_trylock(&lane->sending))
        return false;
    bool is_sent = !lane->has_ended && send_some(lane, parts, 2) == PREFIX_BYTES + header.length;
    if (!is_sent)
        end(lane);
    pthread_mutex_unlock(&lane->sending);
    return is_sent;
}

/* -- from Python */

/* Python's writer finishes a frame that it has begun, whatever its reader waits for. */
static bool receive_from_python(Lane *lane, uint8_t *into, size_t length)
{
    for (size_t filled = 0; filled < length && !lane->has_ended;) {
        size_t count = socket_result(lane, recv(lane->python, into + filled, length - filled, 0));
        if (!count)
            wait_for(lane, lane->python, POLLIN);
        filled += count;
    }
    return !lane->has_ended;
}

static void relay_frame(Lane *lane)
{
    Frame frame;
    if (!receive_from_python(lane, lane->relayed, PREFIX_BYTES) || !parse_prefix(lane->relayed, &frame)) {
        end(lane);
        return;
    }
    pthread_mutex_lock(&lane->sending);
    size_t filled = PREFIX_BYTES;
    for (uint64_t left = length_of(&frame); left; filled = 0) {
        size_t length = Py_MIN(left, RELAY_BYTES);
        if (!receive_from_python(lane, lane->relayed + filled, length - filled))
            break;
        send_all(lane, &(struct iovec){lane->relayed, length}, 1);
        left -= length;
    }
    pthread_mutex_unlock(&lane->sending);
}

/* Python's answers must not wait, one by one, behind a whole batch of the thread's own. */
static void relay_frames(Lane *lane)
{
    int left = RELAYS_MAX;
    do
        relay_frame(lane);
    while (--left && !lane->has_ended && poll(&(struct pollfd){lane->python, POLLIN, 0}, 1, 0) > 0);
}

/* -- from the peer */

/* Returns how many bytes to receive next; 0 if Python has to take some first. */
static size_t handle_input(Lane *lane)
{
    while (!lane->has_ended) {
        const uint8_t *next = lane->input + lane->start;
        size_t present = lane->stop - lane->start;
        Frame frame;
        if (present < (lane->passing_bytes ? 1 : PREFIX_BYTES))
            return AHEAD_BYTES;
        if (lane->passing_bytes) {
            size_t length = Py_MIN(present, lane->passing_bytes);
            size_t sent = socket_result(lane, send(lane->python, next, length, MSG_NOSIGNAL));
            if (!sent)
                break;
            lane->start += sent;
            lane->passing_bytes -= sent;
        } else if (!parse_prefix(next, &frame)) {
            lane->passing_bytes = UINT64_MAX; /* Python says why it closes the connection */
        } else if (length_of(&frame) > lane->role->frame_max_bytes) {
            lane->passing_bytes = length_of(&frame);
        } else if (present < length_of(&frame)) {
            return length_of(&frame) - present + AHEAD_BYTES;
        } else {
            frame.header.data = next + PREFIX_BYTES;
            frame.payload.data = frame.header.data + frame.header.length;
            if (lane->role->take(lane, &frame))
                lane->start += length_of(&frame);
            else
                lane->passing_bytes = length_of(&frame);
        }
    }
    return 0;
}

static void receive_from_peer(Lane *lane, size_t wanted)
{
    if (lane->start) {
        lane->stop -= lane->start;
        memmove(lane->input, lane->input + lane->start, lane->stop);
        lane->start = 0;
    }
    uint8_t *into = lane->input + lane->stop;
    size_t most = Py_MIN(wanted, lane->capacity - lane->stop);
    size_t count = lane->session ? tls_result(lane, tls->receive(lane->session, into, most))
                                 : socket_result(lane, recv(lane->peer, into, most, 0));
    lane->stop += count;
    lane->activity += count > 0;
}

static void report_end(Lane *lane)
{
    if (!lane->is_end_reported && lane->role->ended)
        lane->role->ended(lane);
    lane->is_end_reported = true;
}

static __attribute__((noinline)) void wipe(Lane *lane)
{
    uint8_t stack[WIPED_STACK_BYTES];
    explicit_bzero(stack, sizeof stack);
    explicit_bzero(lane->relayed, RELAY_BYTES);
    lane->role->wipe(lane);
}

static void *run(void *argument)
{
    Lane *lane = argument;
    pthread_setname_np(pthread_self(), "lane");
    bool must_wipe = lane->role->wipe;
    for (time_t wiped_s = time(NULL);;) {
        size_t wanted = handle_input(lane);
        if (lane->has_ended) /* the descriptors may be closed by now */
            break;
        if (must_wipe && time(NULL) != wiped_s) {
            wipe(lane);
            wiped_s = time(NULL);
            must_wipe = false;
        }
        bool is_buffered = wanted && lane->session && tls->is_readable(lane->session);
        struct pollfd watched[] = {
            {wanted ? lane->peer : -1, POLLIN, 0},
            {lane->python, wanted ? POLLIN : POLLIN | POLLOUT, 0},
        };
        int ready = poll(watched, 2, is_buffered ? 0 : must_wipe ? WIPE_MS : -1);
        must_wipe |= lane->role->wipe && (ready || is_buffered);
        if (watched[1].revents & ~POLLOUT)
            relay_frames(lane);
        if (is_buffered || watched[0].revents)
            receive_from_peer(lane, wanted);
    }
    if (lane->role->wipe)
        wipe(lane);
    report_end(lane);
    return NULL;
}

/* `join` sets `has_ended` before it reads `is_at_disk`. So at least one side sees the other's flag. */
bool lane_go_to_disk(Lane *lane)
{
    lane->is_at_disk = true;
    return !lane->has_ended;
}

void lane_leave_disk(Lane *lane) { lane->is_at_disk = false; }

/* -- for Python */

static bool use_session(Lane *lane, PyObject *session)
{
    if (!tls && !(tls = PyCapsule_Import(TLS_CALLS, 0)))
        return false;
    if (Py_IS_TYPE(session, tls->session_type))
        lane->session = Py_NewRef(session);
    else
        PyErr_SetString(PyExc_TypeError, "a lane needs a compiled TLS session, or None");
    return lane->session != NULL;
}

bool lane_init(Lane *lane, const LaneRole *role, PyObject *link)
{
    PyObject *session;
    const char *received;
    Py_ssize_t length;
    lane->role = role;
    lane->has_ended = true; /* until all is in place */
    pthread_mutex_init(&lane->sending, NULL);
    if (!PyArg_ParseTuple(link, "iOiy#", &lane->peer, &session, &lane->python, &received, &length))
        return false;
    if (session != Py_None && !use_session(lane, session))
        return false;
    lane->capacity = Py_MAX(role->frame_max_bytes, (size_t)length) + AHEAD_BYTES;
    lane->input = malloc(lane->capacity);
    lane->relayed = malloc(RELAY_BYTES);
    if (!lane->input || !lane->relayed) {
        PyErr_NoMemory();
        return false;
    }
    memcpy(lane->input, received, length);
    lane->stop = length;
    lane->has_ended = false;
    return true;
}

PyObject *lane_start(PyObject *self, PyObject *nothing)
{
    Lane *lane = (Lane *)self;
    if (lane->has_thread || lane->has_ended)
        Py_RETURN_NONE;
    sigset_t all, before; /* the thread inherits the mask, so that signals reach Python */
    sigfillset(&all);
    sigdelset(&all, SIGSEGV); /* a crash still gets its stack trace */
    sigdelset(&all, SIGBUS);
    pthread_sigmask(SIG_BLOCK, &all, &before);
    int error = pthread_create(&lane->thread, NULL, run, lane);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    lane->has_thread = !error;
    errno = error;
    return error ? PyErr_SetFromErrno(PyExc_OSError) : Py_NewRef(Py_None);
}

/* Returns false if the thread is left at a disk. */
static bool join(Lane *lane)
{
    if (!lane->has_thread)
        return true;
    end(lane);
    if (lane->is_at_disk)
        return false;
    lane->has_thread = false;
    Py_BEGIN_ALLOW_THREADS
    pthread_join(lane->thread, NULL);
    Py_END_ALLOW_THREADS
    return true;
}

bool lane_lingers(Lane *lane)
{
    if (lane->has_thread && !pthread_tryjoin_np(lane->thread, NULL))
        lane->has_thread = false;
    return lane->has_thread;
}

PyObject *lane_close(PyObject *self, PyObject *nothing)
{
    Lane *lane = (Lane *)self;
    end(lane);
    if (join(lane))
        report_end(lane); /* the thread may never have begun */
    Py_RETURN_NONE;
}

PyObject *lane_activity(PyObject *self, PyObject *nothing)
{
    return PyLong_FromUnsignedLongLong(((Lane *)self)->activity);
}

bool lane_free(Lane *lane)
{
    if (!join(lane)) {
        pthread_detach(lane->thread);
        return false;
    }
    Py_CLEAR(lane->session);
    free(lane->input);
    free(lane->relayed);
    return true;
}
