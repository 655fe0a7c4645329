/* A chunkserver's lane: it answers `ReadChunks` with one read, if its peer may read a source.
 *
 * The data goes into a private buffer. It is sent only if permission and sources are still valid
 * after that, and nothing is held while it is sent. Python gets every other request unchanged.
 */
#include "ranges.h"

#include <stddef.h>

enum {
    REQUEST_MAX_BYTES = 4 << 10,
    HEADER_MAX_BYTES = 8 << 10, /* of an answer */
    PERMITS = 4093,             /* of one lane; a new one replaces another with the same remainder */
};

typedef struct {
    unsigned long long reads, sent_bytes, replica_bytes, packed_bytes;
    double seconds;
} Counts;

typedef struct {
    Lane lane;
    PyObject *sources;
    Range *range;          /* the thread's, or NULL; an idle lane has none */
    size_t used_bytes;     /* of its buffer, by any read */
    pthread_mutex_t lock;  /* for the rest */
    double admitted_until; /* CLOCK_BOOTTIME */
    bool needs_permits;
    Chunk *permits; /* or NULL. Handle 0 marks a free place. */
    Counts counts;
} ServerLane;

/* -- messages */

static bool parse_request(const Frame *frame, Read *read)
{
    enum { BATCH_FIELDS = 3, READ_FIELDS = 6 };
    Reader reader = reader_of(frame->header);
    require(&reader, frame->kind == FRAME_REQUEST && frame->id && !frame->payload.length);
    require(&reader, read_message(&reader, READ_CHUNKS, BATCH_FIELDS) == BATCH_FIELDS);
    require(&reader, read_array(&reader) == 1);
    require(&reader, read_message(&reader, READ_CHUNK, READ_FIELDS) == READ_FIELDS);
    read->chunk = (Chunk){.handle = read_number(&reader)};
    read->chunk.version = read_number(&reader);
    read->offset = read_number(&reader);
    read->length = read_number(&reader);
    read->chunk.is_packed = !skip_nil(&reader);
    if (read->chunk.is_packed) {
        require(&reader, read_array(&reader) == 2);
        read->chunk.pack = read_number(&reader);
        read->chunk.item = read_number(&reader);
    }
    read_bytes(&reader); /* the token, for which a permit stands */
    bool is_ahead = read_bool(&reader);
    read->takes_digests = read_bool(&reader);
    require(&reader, !is_ahead && !reader.rest.length);
    return require(&reader, read->chunk.handle && read->length && read->length <= READ_MAX_BYTES);
}

static bool write_answer(Writer *header, const Read *read, const Range *range)
{
    enum { RANGE_FIELDS = 6 };
    size_t items = read->chunk.is_packed ? range->part_count : 0;
    size_t digests = range->has_digests ? items : 0;
    write_message(header, CHUNK_RANGES, 1);
    write_array(header, 1);
    write_message(header, RANGE_DATA, RANGE_FIELDS);
    write_number(header, range->offset);
    write_number(header, range->length);
    write_bytes(header, (Bytes){range->checksums, range->checksum_bytes});
    write_array(header, items);
    for (size_t at = 0; at < items; at++)
        write_number(header, range->parts[at].length);
    write_number(header, range->skipped);
    write_array(header, digests);
    for (size_t at = 0; at < digests; at++)
        write_bytes(header, (Bytes){range->digests[at].data, range->digests[at].length});
    return !header->has_failed;
}

/* -- the thread */

static bool is_same_chunk(const Chunk *one, const Chunk *other)
{
    return one->handle == other->handle && one->version == other->version && one->is_packed == other->is_packed &&
           one->pack == other->pack && one->item == other->item;
}

static bool may_read(ServerLane *self, const Chunk *chunk, double now)
{
    pthread_mutex_lock(&self->lock);
    bool has_permit = self->permits && is_same_chunk(&self->permits[chunk->handle % PERMITS], chunk);
    bool is_allowed = now < self->admitted_until && (has_permit || !self->needs_permits);
    pthread_mutex_unlock(&self->lock);
    return is_allowed;
}

static void count(ServerLane *self, const Read *read, const Range *range, double seconds)
{
    pthread_mutex_lock(&self->lock);
    Counts *counts = &self->counts;
    counts->reads++;
    counts->seconds += seconds;
    for (size_t at = 0; at < range->part_count; at++)
        counts->sent_bytes += range->parts[at].length;
    if (read->chunk.is_packed)
        counts->packed_bytes += range->length;
    else
        counts->replica_bytes += range->length;
    pthread_mutex_unlock(&self->lock);
}

static bool answer(ServerLane *self, uint64_t id, const Read *read, Range *range, double began)
{
    Held held = {.table = (Sources *)self->sources};
    bool is_read = lane_go_to_disk(&self->lane) && read_range(&held, read, range);
    bool is_valid = release(&held); /* this may close a file */
    lane_leave_disk(&self->lane);
    self->used_bytes = Py_MAX(self->used_bytes, range->buffered_bytes);
    double now = seconds_of(CLOCK_BOOTTIME);
    uint8_t header[HEADER_MAX_BYTES];
    Writer writer = WRITER_OF(header);
    if (!is_read || !is_valid || !may_read(self, &read->chunk, now) || !write_answer(&writer, read, range))
        return false;
    count(self, read, range, now - began);
    lane_send(&self->lane, FRAME_REPLY, id, written(&writer), range->parts, range->part_count);
    return true;
}

static bool take(Lane *lane, const Frame *frame)
{
    ServerLane *self = (ServerLane *)lane;
    double began = seconds_of(CLOCK_BOOTTIME);
    Read read;
    if (!parse_request(frame, &read) || !may_read(self, &read.chunk, began))
        return false;
    if (!self->range && (self->range = malloc(sizeof *self->range)))
        self->range->buffered_bytes = 0;
    return self->range && answer(self, frame->id, &read, self->range, began);
}

static void wipe(Lane *lane)
{
    ServerLane *self = (ServerLane *)lane;
    if (self->range)
        explicit_bzero(self->range, offsetof(Range, buffer) + self->used_bytes);
    free(self->range);
    self->range = NULL;
    self->used_bytes = 0;
}

static const LaneRole role = {.frame_max_bytes = REQUEST_MAX_BYTES, .take = take, .wipe = wipe};

/* -- for Python; `engine.py` describes the methods */

static PyObject *admit(PyObject *lane, PyObject *arguments, PyObject *keywords)
{
    static char *names[] = {"until", "needs_permits", NULL};
    ServerLane *self = (ServerLane *)lane;
    double until;
    int needs_permits;
    if (!PyArg_ParseTupleAndKeywords(arguments, keywords, "dp", names, &until, &needs_permits))
        return NULL;
    pthread_mutex_lock(&self->lock);
    self->admitted_until = until;
    self->needs_permits = needs_permits;
    pthread_mutex_unlock(&self->lock);
    Py_RETURN_NONE;
}

static PyObject *permit(PyObject *lane, PyObject *arguments)
{
    ServerLane *self = (ServerLane *)lane;
    Chunk chunk = {0};
    PyObject *recipe;
    if (!PyArg_ParseTuple(arguments, "KKO", &chunk.handle, &chunk.version, &recipe))
        return NULL;
    chunk.is_packed = recipe != Py_None;
    if (chunk.is_packed && !PyArg_Parse(recipe, "(KK)", &chunk.pack, &chunk.item))
        return NULL;
    Chunk *permits = self->permits ? self->permits : calloc(PERMITS, sizeof chunk);
    if (!permits)
        return PyErr_NoMemory();
    pthread_mutex_lock(&self->lock);
    self->permits = permits;
    permits[chunk.handle % PERMITS] = chunk;
    pthread_mutex_unlock(&self->lock);
    Py_RETURN_NONE;
}

static PyObject *drop_permits(PyObject *lane, PyObject *nothing)
{
    ServerLane *self = (ServerLane *)lane;
    pthread_mutex_lock(&self->lock);
    Chunk *permits = self->permits;
    self->permits = NULL;
    pthread_mutex_unlock(&self->lock);
    free(permits);
    Py_RETURN_NONE;
}

static PyObject *take_counts(PyObject *lane, PyObject *nothing)
{
    ServerLane *self = (ServerLane *)lane;
    pthread_mutex_lock(&self->lock);
    Counts taken = self->counts;
    self->counts = (Counts){0};
    pthread_mutex_unlock(&self->lock);
    return Py_BuildValue("KKKKd", taken.reads, taken.sent_bytes, taken.replica_bytes, taken.packed_bytes, taken.seconds);
}

static PyObject *lingers(PyObject *lane, PyObject *nothing) { return PyBool_FromLong(lane_lingers((Lane *)lane)); }

static PyObject *new_lane(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    PyObject *sources, *link;
    if (!PyArg_ParseTuple(arguments, "O!O!", &SourcesType, &sources, &PyTuple_Type, &link))
        return NULL;
    ServerLane *self = (ServerLane *)type->tp_alloc(type, 0);
    if (!self)
        return NULL;
    self->sources = Py_NewRef(sources);
    pthread_mutex_init(&self->lock, NULL);
    if (!lane_init(&self->lane, &role, link))
        Py_CLEAR(self);
    return (PyObject *)self;
}

static void free_lane(PyObject *lane)
{
    ServerLane *self = (ServerLane *)lane;
    if (!lane_free(&self->lane))
        return;
    Py_DECREF(self->sources);
    free(self->permits);
    Py_TYPE(lane)->tp_free(lane);
}

static PyMethodDef methods[] = {
    LANE_METHODS,
    {"admit", (PyCFunction)(void (*)(void))admit, METH_VARARGS | METH_KEYWORDS, NULL},
    {"permit", permit, METH_VARARGS, NULL},
    {"drop_permits", drop_permits, METH_NOARGS, NULL},
    {"take_counts", take_counts, METH_NOARGS, NULL},
    {"lingers", lingers, METH_NOARGS, NULL},
    {NULL},
};

static PyTypeObject ThreadType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "chunkserver.lanes._native.Thread",
    .tp_basicsize = sizeof(ServerLane),
    .tp_new = new_lane,
    .tp_dealloc = free_lane,
    .tp_methods = methods,
};

PyMODINIT_FUNC PyInit__native(void)
{
    static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "chunkserver.lanes._native", .m_size = -1};
    PyObject *module = PyModule_Create(&definition);
    if (module && (PyModule_AddType(module, &SourcesType) < 0 || PyModule_AddType(module, &ThreadType) < 0))
        Py_CLEAR(module);
    return module;
}
