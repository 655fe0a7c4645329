/* A lane: a thread that carries an authenticated connection, and handles some of its frames itself.
 *
 *     peer  <== socket, with or without TLS ==>  thread  <== socket pair ==>  `Connection` in Python
 *
 * The thread offers each frame of the peer to `take`. Python gets all others unchanged and in order,
 * malformed ones too, and its own frames go to the peer. So pings, keys and errors stay in Python.
 *
 * Invariants:
 * - Frames of different senders never mix: each holds `sending` for a whole frame.
 * - The thread never needs the GIL, and `lane_close` ends each of its waits for a socket.
 * - `lane_close` never waits for a thread that is at a disk. That one uses no socket any more.
 * - A thread that sends does not receive. So one side, the dialler, sends only small frames.
 * - Python owns both descriptors, and closes them after `lane_close`, which discards unsent frames.
 *
 * A module makes a Python type whose struct begins with a `Lane`.
 */
#pragma once
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/uio.h>

#include "wire.h"

enum { LANE_PARTS_MAX = 256 }; /* of one payload */

typedef struct Lane Lane;

typedef struct {
    size_t frame_max_bytes; /* Python gets longer frames without an offer */
    /* Returns false to pass the frame on to Python. Its memory is valid during the call. */
    bool (*take)(Lane *, const Frame *);
    /* Called once, if not NULL, when `lane_try_send` has begun to fail; at the latest by `lane_close`. */
    void (*ended)(Lane *);
    /* If not NULL, the thread calls it within two seconds of any frame and at its end, and wipes its own
     * copies of what it has sent. */
    void (*wipe)(Lane *);
} LaneRole;

struct Lane {
    PyObject_HEAD
    const LaneRole *role;
    PyObject *session; /* of `_tls.c`, or NULL */
    int peer, python;
    pthread_t thread;
    bool has_thread;
    atomic_bool has_ended, is_at_disk;
    atomic_ullong activity; /* rises when the peer sends bytes, or takes some that had to wait */
    pthread_mutex_t sending;
    /* The rest belongs to the thread. */
    bool is_end_reported;
    uint8_t *input, *relayed;
    size_t start, stop, capacity; /* within `input` */
    uint64_t passing_bytes;       /* the next so many bytes of the peer go to Python */
};

/* With the GIL. `link` is a `Link` of `dfs/runtime/real/lane.py`. Returns false with an exception. */
bool lane_init(Lane *, const LaneRole *, PyObject *link);
/* For tp_dealloc, also after `lane_init` has failed. It ends the thread first. Returns false if that
 * is still at a disk: then the object must never be freed. */
bool lane_free(Lane *);
/* After `lane_close`: whether the thread has yet to exit. It does not wait. */
bool lane_lingers(Lane *);

PyObject *lane_start(PyObject *lane, PyObject *nothing);
PyObject *lane_close(PyObject *lane, PyObject *nothing);
PyObject *lane_activity(PyObject *lane, PyObject *nothing);
#define LANE_METHODS                                                                    \
    {"start", lane_start, METH_NOARGS, NULL}, {"close", lane_close, METH_NOARGS, NULL}, \
        {"activity", lane_activity, METH_NOARGS, NULL}

/* For `take`, around calls that may hang. Begin none of them if the first returns false. */
bool lane_go_to_disk(Lane *);
void lane_leave_disk(Lane *);
/* For `take`: sends a frame. It waits for a slow peer, so hold no lock. Returns false at the end. */
bool lane_send(Lane *, FrameKind, uint64_t id, Bytes header, const Bytes *payload, size_t parts);
/* For other threads: sends a small frame without waiting, or returns false. The caller keeps few
 * requests in flight, so a socket without space for one is broken, and the lane ends. */
bool lane_try_send(Lane *, FrameKind, uint64_t id, Bytes header);
