/* What `_tls.c` offers to other compiled modules, in a capsule. No call waits or needs the GIL.
 * One thread may send while another receives. */
#pragma once
#include <Python.h>
#include <sys/uio.h>

#define TLS_CALLS "dfs.runtime.real._tls.calls"

typedef struct {
    PyTypeObject *session_type;
    /* Both return the number of bytes, 0 if the socket would block, or -1 if the stream has ended. */
    ssize_t (*send)(PyObject *session, const struct iovec *parts, size_t count);
    ssize_t (*receive)(PyObject *session, void *into, size_t most);
    /* Whether `receive` has work although the socket may be empty. */
    int (*is_readable)(PyObject *session);
} TlsCalls;
