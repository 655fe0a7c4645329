/* A module for tests: a lane that echoes each `Ask` with an odd number, and `verified_range`. */
#include "dfs/net/rpc/lanes/lane.h"
#include "fuse/lanes/answers.h"

enum { ASK = 218 };

static bool echo(Lane *lane, const Frame *frame)
{
    Reader reader = reader_of(frame->header);
    read_message(&reader, ASK, 1);
    if (frame->kind != FRAME_REQUEST || read_number(&reader) % 2 == 0)
        return false;
    lane_send(lane, FRAME_REPLY, frame->id, frame->header, &frame->payload, 1);
    return true;
}

static PyObject *echo_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    static const LaneRole role = {.frame_max_bytes = 1 << 20, .take = echo};
    PyObject *self = type->tp_alloc(type, 0);
    if (self && !lane_init((Lane *)self, &role, PyTuple_GET_ITEM(arguments, 0)))
        Py_CLEAR(self);
    return self;
}

static void echo_free(PyObject *self)
{
    lane_free((Lane *)self);
    Py_TYPE(self)->tp_free(self);
}

static PyObject *send_pong(PyObject *self, PyObject *nothing)
{
    return PyBool_FromLong(lane_try_send((Lane *)self, FRAME_PONG, 0, (Bytes){(uint8_t *)"", 0}));
}

static PyObject *verified(PyObject *module, PyObject *arguments)
{
    static Unpacker unpacker; /* it keeps the bytes of earlier answers, as a lane's does */
    Frame frame = {.kind = FRAME_REPLY};
    Py_ssize_t offset, length;
    if (!PyArg_ParseTuple(arguments, "y#y#nn", &frame.header.data, &frame.header.length, &frame.payload.data,
                          &frame.payload.length, &offset, &length))
        return NULL;
    return Py_BuildValue("y#", verified_range(&unpacker, &frame, offset, length), length);
}

static PyMethodDef methods[] = {LANE_METHODS, {"send_pong", send_pong, METH_NOARGS, NULL}, {0}};
static PyTypeObject echo_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "lane_probe.Echo",
    .tp_basicsize = sizeof(Lane),
    .tp_new = echo_new,
    .tp_dealloc = echo_free,
    .tp_methods = methods,
};
static PyMethodDef functions[] = {{"verified", verified, METH_VARARGS, NULL}, {0}};
static PyModuleDef module = {PyModuleDef_HEAD_INIT, .m_name = "lane_probe", .m_methods = functions};

PyMODINIT_FUNC PyInit_lane_probe(void)
{
    PyObject *made = PyModule_Create(&module);
    if (made && PyModule_AddType(made, &echo_type))
        Py_CLEAR(made);
    return made;
}
