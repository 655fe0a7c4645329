/* fuse.lanes._native: the types `Carrier` and `Thread` for Python (`_native.pyi`), and runs of reads.
 *
 * A run reads requests from the device, and submits those that have a grant. Each request that it reads is
 * either submitted or returned.
 */
#include "reads.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <poll.h>

#define FORM 9 /* see `fuse/_calls.c` */

static PyTypeObject carrier_type;

/* -- Thread */

static PyObject *thread_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    PyObject *carrier, *link;
    if (!PyArg_ParseTuple(arguments, "O!O!", &carrier_type, &carrier, &PyTuple_Type, &link))
        return NULL;
    MountLane *lane = (MountLane *)type->tp_alloc(type, 0);
    if (!lane)
        return NULL;
    lane->carrier = (Carrier *)Py_NewRef(carrier);
    if (!lane_init(&lane->lane, &MOUNT_LANE, link))
        Py_CLEAR(lane);
    return (PyObject *)lane;
}

static void thread_free(PyObject *self)
{
    MountLane *lane = (MountLane *)self;
    lane_free(&lane->lane);
    Py_DECREF(lane->carrier);
    Py_TYPE(self)->tp_free(self);
}

static PyObject *tuple_of(Counts counts)
{
    return Py_BuildValue("(KKKd)", counts.reads, counts.read_bytes, counts.fetched_bytes, counts.seconds);
}

static PyObject *thread_take_counts(PyObject *self, PyObject *nothing)
{
    MountLane *lane = (MountLane *)self;
    pthread_mutex_lock(&lane->carrier->lock);
    Counts small = lane->counts[0], large = lane->counts[1];
    memset(lane->counts, 0, sizeof lane->counts);
    pthread_mutex_unlock(&lane->carrier->lock);
    return Py_BuildValue("(NN)", tuple_of(small), tuple_of(large));
}

static PyObject *thread_round_trip_s(PyObject *self, PyObject *nothing)
{
    struct tcp_info info = {0}; /* it stays so for a socket of another kind */
    getsockopt(((Lane *)self)->peer, IPPROTO_TCP, TCP_INFO, &info, &(socklen_t){sizeof info});
    return PyFloat_FromDouble(info.tcpi_min_rtt / 1e6);
}

static PyMethodDef thread_methods[] = {
    LANE_METHODS,
    {"take_counts", thread_take_counts, METH_NOARGS, NULL},
    {"round_trip_s", thread_round_trip_s, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static PyTypeObject thread_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "fuse.lanes._native.Thread",
    .tp_basicsize = sizeof(MountLane),
    .tp_new = thread_new,
    .tp_dealloc = thread_free,
    .tp_methods = thread_methods,
};

/* -- runs */

typedef struct {
    Py_buffer memory; /* for the largest request */
    int other;        /* the run ends when this descriptor is readable, and the device is not */
    double seconds;
    u64 reads_max, distance_min, submitted;
} Run;

/* Returns the length of the request that has ended the run; 0 for none. Errors are left for libfuse. */
static size_t submit_all(Carrier *carrier, Run *run)
{
    double until_s = boottime() + run->seconds;
    for (; run->submitted < run->reads_max; run->submitted++) {
        struct pollfd watched[] = {{carrier->device, POLLIN, 0}, {run->other, POLLIN, 0}};
        int left_ms = 1000 * (until_s - boottime());
        poll(watched, 2, Py_MAX(left_ms, 0));
        ssize_t length = watched[0].revents ? read(carrier->device, run->memory.buf, run->memory.len) : 0;
        if (length <= 0)
            break;
        Request request;
        bool is_read = parse_request((Bytes){run->memory.buf, length}, &request);
        if (!is_read || !submit_if_granted(carrier, &request, run->distance_min))
            return length;
    }
    return 0;
}

/* -- Carrier */

static PyObject *carrier_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    int device, wakeup;
    if (!PyArg_ParseTuple(arguments, "ii", &device, &wakeup))
        return NULL;
    Carrier *carrier = (Carrier *)type->tp_alloc(type, 0);
    if (!carrier)
        return NULL;
    carrier->device = device;
    carrier->wakeup = wakeup;
    pthread_mutex_init(&carrier->lock, NULL);
    pthread_cond_init(&carrier->answered, NULL);
    return (PyObject *)carrier;
}

static PyObject *carrier_submit(PyObject *self, PyObject *arguments)
{
    Grant grant = {0};
    Bytes raw, blocks, token;
    PyObject *recipe;
    if (!PyArg_ParseTuple(arguments, "y#(O!O!)(KKKKKy#KKOy#ddd)", &raw.data, &raw.length, &thread_type,
                          &grant.lane, &thread_type, &grant.next_lane,
                          &grant.inode, &grant.file_handle, &grant.start, &grant.stop,
                          &grant.source, &blocks.data, &blocks.length, &grant.chunk, &grant.version, &recipe,
                          &token.data, &token.length, &grant.patience_s, &grant.reuse_until_s,
                          &grant.deadline_s))
        return NULL;
    grant.has_recipe = recipe != Py_None;
    if (grant.has_recipe && !PyArg_Parse(recipe, "(KK)", &grant.pack, &grant.item))
        return NULL;
    Request request;
    bool fits = blocks.length == BITMAP_BYTES && token.length <= TOKEN_MAX_BYTES;
    bool is_ours = grant.lane->carrier == (Carrier *)self && grant.next_lane->carrier == (Carrier *)self;
    if (!fits || !is_ours || !parse_request(raw, &request))
        Py_RETURN_FALSE;
    memcpy(grant.blocks, blocks.data, blocks.length);
    memcpy(grant.token, token.data, token.length);
    grant.token_bytes = token.length;
    return PyBool_FromLong(submit((Carrier *)self, &request, &grant));
}

static PyObject *carrier_run(PyObject *self, PyObject *arguments)
{
    Run run = {0};
    Py_ssize_t left;
    if (!PyArg_ParseTuple(arguments, "w*idKK", &run.memory, &run.other, &run.seconds, &run.reads_max,
                          &run.distance_min))
        return NULL;
    Py_BEGIN_ALLOW_THREADS
    left = submit_all((Carrier *)self, &run);
    Py_END_ALLOW_THREADS
    PyObject *result = Py_BuildValue("(Ky#)", run.submitted, run.memory.buf, left);
    PyBuffer_Release(&run.memory);
    return result;
}

static PyObject *carrier_revoke(PyObject *self, PyObject *arguments)
{
    u64 inode;
    if (!PyArg_ParseTuple(arguments, "K", &inode))
        return NULL;
    revoke_inode((Carrier *)self, inode);
    Py_RETURN_NONE;
}

static PyObject *carrier_return_late_reads(PyObject *self, PyObject *nothing)
{
    return PyLong_FromSize_t(return_late_reads((Carrier *)self));
}

static PyObject *carrier_take_back(PyObject *self, PyObject *nothing)
{
    Read reads[READS_MAX];
    size_t count = take_back((Carrier *)self, reads);
    PyObject *returned = PyList_New(count);
    for (size_t at = 0; returned && at < count; at++) {
        const Request *request = &reads[at].request;
        PyObject *one = Py_BuildValue("(y#Ki)", request, (Py_ssize_t)sizeof *request,
                                      (u64)request->header.nodeid, (int)reads[at].cause);
        if (one)
            PyList_SET_ITEM(returned, at, one);
        else
            Py_CLEAR(returned);
    }
    return returned;
}

static PyMethodDef carrier_methods[] = {
    {"submit", carrier_submit, METH_VARARGS, NULL},
    {"run", carrier_run, METH_VARARGS, NULL},
    {"revoke", carrier_revoke, METH_VARARGS, NULL},
    {"return_late_reads", carrier_return_late_reads, METH_NOARGS, NULL},
    {"take_back", carrier_take_back, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static PyTypeObject carrier_type = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "fuse.lanes._native.Carrier",
    .tp_basicsize = sizeof(Carrier),
    .tp_new = carrier_new,
    .tp_methods = carrier_methods,
};

static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, .m_name = "_native", .m_size = -1};

PyMODINIT_FUNC PyInit__native(void)
{
    PyObject *made = PyModule_Create(&module);
    if (made && (PyModule_AddType(made, &carrier_type) < 0 || PyModule_AddType(made, &thread_type) < 0 ||
                 PyModule_AddIntConstant(made, "FORM", FORM) < 0))
        Py_CLEAR(made);
    return made;
}
