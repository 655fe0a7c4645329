/* The table of sources, and its Python type. See `sources.h`. */
#include "sources.h"

#include <fcntl.h>
#include <sys/param.h>

enum {
    BUCKETS = 16381,
    USED_MAX = 8192, /* handles that are noted in one round, between two calls of `take_used` */
};

struct Sources {
    PyObject_HEAD
    pthread_mutex_t lock;
    Source *buckets[BUCKETS];
    uint64_t round, used[USED_MAX];
    size_t used_count;
};

/* Under the lock. Returns the pointer to that source, or the NULL that ends its bucket. */
static Source **link_to(Sources *table, SourceKind kind, uint64_t number)
{
    Source **link = &table->buckets[number % BUCKETS];
    while (*link && ((*link)->kind != kind || (*link)->number != number))
        link = &(*link)->next;
    return link;
}

static void drop_reference(Source *source)
{
    if (!source || --source->references)
        return;
    if (source->kind == SOURCE_FILE)
        close(source->file.descriptor);
    if (source->kind == SOURCE_PACK && source->pack.key)
        explicit_bzero((void *)source->pack.key, KEY_BYTES);
    free(source);
}

/* -- for lanes */

const Source *hold(Held *held, SourceKind kind, uint64_t number)
{
    for (size_t at = 0; at < held->count; at++)
        if (held->sources[at]->kind == kind && held->sources[at]->number == number)
            return held->sources[at];
    if (held->count == HELD_MAX)
        return NULL;
    pthread_mutex_lock(&held->table->lock);
    Source *source = *link_to(held->table, kind, number);
    if (source) {
        source->references++;
        held->sources[held->count++] = source;
    }
    pthread_mutex_unlock(&held->table->lock);
    return source;
}

static void note_use(Sources *table, Source *source)
{
    if (source->kind == SOURCE_PACK || source->used_in_round == table->round || table->used_count == USED_MAX)
        return;
    source->used_in_round = table->round;
    table->used[table->used_count++] = source->number;
}

bool release(Held *held)
{
    bool is_valid = true;
    pthread_mutex_lock(&held->table->lock);
    for (size_t at = 0; at < held->count; at++) {
        is_valid &= !held->sources[at]->is_revoked;
        note_use(held->table, held->sources[at]);
    }
    pthread_mutex_unlock(&held->table->lock);
    while (held->count)
        drop_reference(held->sources[--held->count]);
    return is_valid;
}

/* -- for Python */

/* Revokes the source of that name, if there is one. `new` takes its place, unless it is NULL. */
static PyObject *replace(Sources *table, SourceKind kind, uint64_t number, Source *new)
{
    pthread_mutex_lock(&table->lock);
    Source **link = link_to(table, kind, number), *old = *link;
    if (old) {
        old->is_revoked = true;
        *link = old->next;
    }
    if (new) {
        new->next = *link;
        *link = new;
    }
    pthread_mutex_unlock(&table->lock);
    drop_reference(old);
    Py_RETURN_NONE;
}

/* With space for arrays of so many bytes in all. Returns NULL with an exception. */
static Source *new_source(SourceKind kind, uint64_t number, bool is_consistent, size_t array_bytes)
{
    enum { PADDING_BYTES = 5 * sizeof(uint64_t) }; /* a pack has five arrays */
    if (!is_consistent) {
        PyErr_SetString(PyExc_ValueError, "the arrays of a source do not fit together");
        return NULL;
    }
    Source *source = malloc(sizeof *source + array_bytes + PADDING_BYTES);
    if (source)
        *source = (Source){.kind = kind, .number = number, .references = 1};
    else
        PyErr_NoMemory();
    return source;
}

static const void *copy_into(Source *source, Bytes array)
{
    void *copy = memcpy(source->copies + source->copied_words, array.data, array.length);
    source->copied_words += howmany(array.length, sizeof(uint64_t));
    return copy;
}

#define AS_BYTES(bytes) &(bytes).data, &(bytes).length /* for "y#" */

static bool has_each_block(Bytes checksums, uint64_t length)
{
    return length <= UINT32_MAX && checksums.length == howmany(length, BLOCK_BYTES) * CHECKSUM_BYTES;
}

static PyObject *publish_file(PyObject *self, PyObject *arguments)
{
    uint64_t handle;
    File file;
    Bytes checksums;
    if (!PyArg_ParseTuple(arguments, "KKiKKy#", &handle, &file.version, &file.descriptor, &file.data_offset,
                          &file.length, AS_BYTES(checksums)))
        return NULL;
    Source *source = new_source(SOURCE_FILE, handle, has_each_block(checksums, file.length), checksums.length);
    if (!source)
        return NULL;
    file.descriptor = fcntl(file.descriptor, F_DUPFD_CLOEXEC, 0);
    if (file.descriptor < 0) {
        PyErr_SetFromErrno(PyExc_OSError);
        free(source);
        return NULL;
    }
    file.checksums = copy_into(source, checksums);
    source->file = file;
    return replace((Sources *)self, SOURCE_FILE, handle, source);
}

static PyObject *publish_pack(PyObject *self, PyObject *arguments)
{
    uint64_t number;
    Pack pack;
    Bytes handles, numbers, offsets, checksums, key;
    if (!PyArg_ParseTuple(arguments, "KdKy#y#y#y#y#", &number, &pack.valid_until, &pack.piece_bytes,
                          AS_BYTES(handles), AS_BYTES(numbers), AS_BYTES(offsets), AS_BYTES(checksums), AS_BYTES(key)))
        return NULL;
    pack.piece_count = handles.length / sizeof *pack.handles;
    pack.item_count = numbers.length / sizeof *pack.numbers;
    bool is_consistent = pack.piece_bytes && (!key.length || key.length == KEY_BYTES) &&
                         offsets.length == (pack.item_count + 1) * sizeof *pack.offsets &&
                         checksums.length == pack.item_count * sizeof *pack.checksums;
    size_t array_bytes = handles.length + numbers.length + offsets.length + checksums.length + key.length;
    Source *source = new_source(SOURCE_PACK, number, is_consistent, array_bytes);
    if (!source)
        return NULL;
    pack.handles = copy_into(source, handles);
    pack.numbers = copy_into(source, numbers);
    pack.offsets = copy_into(source, offsets);
    pack.checksums = copy_into(source, checksums);
    pack.key = key.length ? copy_into(source, key) : NULL;
    source->pack = pack;
    return replace((Sources *)self, SOURCE_PACK, number, source);
}

static PyObject *publish_recipe(PyObject *self, PyObject *arguments)
{
    uint64_t handle;
    Recipe recipe;
    Bytes blocks, checksums, parts;
    if (!PyArg_ParseTuple(arguments, "K(KK)Ky#y#y#", &handle, &recipe.pack, &recipe.item, &recipe.length,
                          AS_BYTES(blocks), AS_BYTES(checksums), AS_BYTES(parts)))
        return NULL;
    recipe.part_count = parts.length / sizeof *recipe.parts;
    bool is_consistent = has_each_block(checksums, recipe.length) &&
                         blocks.length > recipe.length / BLOCK_BYTES / CHAR_BIT;
    size_t array_bytes = blocks.length + checksums.length + parts.length;
    Source *source = new_source(SOURCE_RECIPE, handle, is_consistent, array_bytes);
    if (!source)
        return NULL;
    recipe.blocks = copy_into(source, blocks);
    recipe.checksums = copy_into(source, checksums);
    recipe.parts = copy_into(source, parts);
    source->recipe = recipe;
    return replace((Sources *)self, SOURCE_RECIPE, handle, source);
}

static PyObject *revoke_source(PyObject *self, PyObject *arguments)
{
    int kind;
    uint64_t number;
    return PyArg_ParseTuple(arguments, "iK", &kind, &number) ? replace((Sources *)self, kind, number, NULL) : NULL;
}

static PyObject *take_used(PyObject *self, PyObject *nothing)
{
    Sources *table = (Sources *)self;
    uint64_t used[USED_MAX];
    pthread_mutex_lock(&table->lock);
    size_t length = table->used_count * sizeof *used;
    memcpy(used, table->used, length);
    table->used_count = 0;
    table->round++;
    pthread_mutex_unlock(&table->lock);
    return PyBytes_FromStringAndSize((const char *)used, length);
}

static PyObject *new_table(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    Sources *table = (Sources *)type->tp_alloc(type, 0);
    if (table) {
        pthread_mutex_init(&table->lock, NULL);
        table->round = 1;
    }
    return (PyObject *)table;
}

/* Each lane refers to its table, so no thread is left by now. */
static void free_table(PyObject *self)
{
    Sources *table = (Sources *)self;
    for (size_t at = 0; at < BUCKETS; at++)
        for (Source *source = table->buckets[at], *next; source; source = next) {
            next = source->next;
            drop_reference(source);
        }
    Py_TYPE(self)->tp_free(self);
}

static PyMethodDef methods[] = {
    {"publish_file", publish_file, METH_VARARGS, NULL},
    {"publish_pack", publish_pack, METH_VARARGS, NULL},
    {"publish_recipe", publish_recipe, METH_VARARGS, NULL},
    {"revoke", revoke_source, METH_VARARGS, NULL},
    {"take_used", take_used, METH_NOARGS, NULL},
    {NULL},
};

PyTypeObject SourcesType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "chunkserver.lanes._native.Sources",
    .tp_basicsize = sizeof(Sources),
    .tp_new = new_table,
    .tp_dealloc = free_table,
    .tp_methods = methods,
};
