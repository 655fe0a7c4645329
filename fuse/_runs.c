/* fuse._runs: answers a run of small writes to one file, without libfuse and without Python.
 *
 * `fuse/runs.py` decides when a run may begin, and the client sets its limits. This module reads requests
 * from the device, and answers those that continue the run. It keeps nothing from one run to the next.
 *
 * Invariants:
 * - Each request that it reads is either answered or returned. The data of each answered write is returned.
 * - It reads the clock between a request and its answer: the process may have stood still, and the lease
 *   may be over.
 * - It trusts no length in a request.
 *
 * `tests/simulation/run_twin.py` is the same in Python, and `tests/fuse/test_run_requests.py` tests both.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <linux/fuse.h>
#include <stdbool.h>
#include <time.h>
#include <unistd.h>

#define FORM 9 /* see `_calls.c` */

enum {
    SMALL_BYTES = 1 << 16, /* writes in a run are shorter */
    RUN_BYTES = 1 << 20,
    RUN_PIECES = 256,
    PIECE_OVERHEAD_BYTES = 256, /* as in `dfs/client/file/dirty.py` */
};
static const char CAPABILITY[] = "security.capability";

typedef unsigned long long u64;

struct run {
    int device;
    char *request; /* memory for the largest one */
    size_t capacity;
    double pause_s;
    /* `fuse.runs.Writer` */
    u64 inode, handle;
    unsigned flags, uid, gid;
    /* `dfs.client.file.runs.RunLimits`, as far as they are left */
    u64 start_max, stop_max, budget;
    double until_s;
    /* What is answered. Writes that follow each other in the file are one piece. */
    struct piece {
        u64 start, stop;
    } pieces[RUN_PIECES];
    char *data;
    size_t count, used;
    unsigned writes, questions;
    double written_s;
};

static double boottime(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

/* The length of the next request; 0 if none comes in time. Errors are left for libfuse to meet. */
static size_t read_request(struct run *run)
{
    for (double began_s = boottime(), now_s = began_s; now_s < run->until_s; now_s = boottime()) {
        ssize_t length = read(run->device, run->request, run->capacity);
        if (length >= 0)
            return length;
        if (errno != EAGAIN || now_s - began_s >= run->pause_s)
            break;
    }
    return 0;
}

/* Answer with an errno, or else with the number of bytes written. */
static void reply(const struct run *run, u64 unique, int error, uint32_t size)
{
    struct {
        struct fuse_out_header header;
        struct fuse_write_out written;
    } answer = {{.error = -error, .unique = unique}, {.size = size}};
    answer.header.len = error ? sizeof answer.header : sizeof answer;
    if (write(run->device, &answer, answer.header.len) < 0 && errno != ENOENT) /* it is aborted */
        perror("fuse: the kernel does not take an answer");
}

static bool asks_for_capability(const char *body, size_t length)
{
    size_t at = sizeof(struct fuse_getxattr_in);
    return length == at + sizeof CAPABILITY && !memcmp(body + at, CAPABILITY, sizeof CAPABILITY);
}

/* Keep the data of a write that continues the run. Returns its size; 0 if it does not. */
static uint32_t keep_write(struct run *run, const char *body, size_t length)
{
    struct fuse_write_in in;
    if (length <= sizeof in)
        return 0;
    memcpy(&in, body, sizeof in);
    if (in.size != length - sizeof in || in.size >= SMALL_BYTES)
        return 0;
    if (in.fh != run->handle || in.flags != run->flags || in.write_flags & FUSE_WRITE_CACHE)
        return 0;
    u64 stop = in.offset + in.size;
    if (in.offset > run->start_max || stop < in.offset || stop > run->stop_max)
        return 0;
    bool is_new = !run->count || run->pieces[run->count - 1].stop != in.offset;
    u64 charge = in.size + is_new * PIECE_OVERHEAD_BYTES;
    if (charge > run->budget || run->used + in.size > RUN_BYTES || run->count + is_new > RUN_PIECES)
        return 0;

    if (is_new)
        run->pieces[run->count++].start = in.offset;
    run->pieces[run->count - 1].stop = stop;
    memcpy(run->data + run->used, body + sizeof in, in.size);
    run->used += in.size;
    run->budget -= charge;
    if (stop > run->start_max)
        run->start_max = stop;
    return in.size;
}

/* Answer the request that was read, if it belongs to the run. */
static bool answer_request(struct run *run, size_t length)
{
    struct fuse_in_header header;
    double now_s = boottime();
    if (length < sizeof header || now_s >= run->until_s)
        return false;
    memcpy(&header, run->request, sizeof header);
    if (header.len != length || header.nodeid != run->inode)
        return false;
    if (header.uid != run->uid || header.gid != run->gid)
        return false;
    const char *body = run->request + sizeof header;
    length -= sizeof header;
    if (header.opcode == FUSE_GETXATTR && asks_for_capability(body, length)) {
        run->questions++;
        reply(run, header.unique, ENODATA, 0);
        return true;
    }
    uint32_t size = header.opcode == FUSE_WRITE ? keep_write(run, body, length) : 0;
    if (!size)
        return false;
    run->writes++;
    run->written_s = now_s;
    reply(run, header.unique, 0, size);
    return true;
}

/* Returns the length of the request that has ended the run; 0 for none. */
static size_t answer_all(struct run *run)
{
    size_t length;
    do
        length = read_request(run);
    while (length && answer_request(run, length));
    return length;
}

/* -- for Python */

static PyObject *pieces_of(const struct run *run)
{
    PyObject *pieces = PyList_New(run->count);
    const char *data = run->data;
    for (size_t i = 0; pieces && i < run->count; i++) {
        Py_ssize_t length = run->pieces[i].stop - run->pieces[i].start;
        PyObject *piece = Py_BuildValue("(Ky#)", run->pieces[i].start, data, length);
        if (piece)
            PyList_SET_ITEM(pieces, i, piece);
        else
            Py_CLEAR(pieces);
        data += length;
    }
    return pieces;
}

static PyObject *answer(PyObject *module, PyObject *arguments)
{
    static char data[RUN_BYTES]; /* only the thread of the session's loop comes here */
    struct run run = {.data = data};
    Py_buffer memory;
    Py_ssize_t left;
    if (!PyArg_ParseTuple(arguments, "iw*d(KKIII)(KKKd)", &run.device, &memory, &run.pause_s, &run.inode,
                          &run.handle, &run.flags, &run.uid, &run.gid, &run.start_max, &run.stop_max,
                          &run.budget, &run.until_s))
        return NULL;
    run.request = memory.buf;
    run.capacity = memory.len;
    Py_BEGIN_ALLOW_THREADS
    left = answer_all(&run);
    Py_END_ALLOW_THREADS
    PyObject *result = Py_BuildValue("(NdIIy#)", pieces_of(&run), run.written_s, run.writes, run.questions,
                                     run.request, left);
    PyBuffer_Release(&memory);
    return result;
}

static PyMethodDef methods[] = {{"answer", answer, METH_VARARGS, NULL}, {NULL, NULL, 0, NULL}};
static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, .m_name = "_runs", .m_size = -1,
                                    .m_methods = methods};

PyMODINIT_FUNC PyInit__runs(void)
{
    PyObject *made = PyModule_Create(&module);
    if (made && PyModule_AddIntConstant(made, "FORM", FORM) < 0)
        Py_CLEAR(made);
    return made;
}
