/* fuse._calls: the kernel's requests that pyfuse3 has no handlers for.
 *
 * pyfuse3 gives libfuse a table of handlers that lacks file locks, fallocate, lseek and others, and the
 * kernel then grants locks by itself, unseen by other mounts. This module adds them without a changed
 * pyfuse3: it defines fuse_session_new(), makes its own names global when it is imported, and so, if
 * that happens before pyfuse3 is imported, it is found in place of libfuse's. It copies the table,
 * adds handlers, and calls the real function.
 *
 * It links to no libfuse: each function is taken from the one that its caller, pyfuse3, is linked to.
 * All of it runs in the thread of the session's loop.
 *
 * Only recent versions of libfuse know TMPFILE and STATX, and pyfuse3 knows neither. So they are
 * passed on as requests of the same layout: TMPFILE as a CREATE with the name "/", which no file
 * can have, and STATX as an LSEEK, which comes back here.
 *
 * libfuse passes FUSE_PARALLEL_DIROPS on only from 3.17. Without that flag the kernel serializes
 * the look-ups in a directory, and a program that waits there cannot be killed. So an older libfuse
 * writes its answer to INIT into a pipe, and this module adds the flag.
 *
 * pyfuse3 has hundreds of tasks, each with memory for the largest request, 1 MiB. But a request is read and
 * handed out in one step, and by then its data has been copied. So all tasks read into the same memory.
 * A request that `_runs.c` has read and not answered is put back, and received before any other.
 * A READ from the device is first offered to the lanes. If they take it, libfuse never sees it.
 *
 * A mount may show one directory of the cluster. The kernel calls it inode 1, which is replaced here.
 *
 * A request comes to Python as a capsule, for one reply. Dropped without one it answers EIO; a second
 * reply raises. Handlers are called with the capsule and the request's arguments. They return an
 * errno (0: done) when the answer is known, or None when it will be given later.
 */
#define PY_SSIZE_T_CLEAN
#define FUSE_USE_VERSION 35
#define _GNU_SOURCE
#include <Python.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <fuse_lowlevel.h>
#include <linux/fuse.h>
#include <stddef.h>
#include <sys/ioctl.h>
#include <unistd.h>

typedef unsigned long long u64;

_Static_assert(offsetof(struct fuse_file_info, fh) == 16 &&
                   offsetof(struct fuse_file_info, lock_owner) == 24,
               "libfuse's fuse_file_info is laid out differently");

/* -- libfuse, as pyfuse3 sees it */

static struct {
    struct fuse_session *(*session_new)(struct fuse_args *, const void *, size_t, void *);
    struct fuse_session *(*session_new_versioned)(struct fuse_args *, const void *, size_t,
                                                  const void *, void *);
    int (*receive)(struct fuse_session *, struct fuse_buf *);
    void (*process)(struct fuse_session *, const struct fuse_buf *);
    int (*descriptor)(struct fuse_session *);
    int (*reply_err)(fuse_req_t, int);
    int (*reply_lock)(fuse_req_t, const struct flock *);
    int (*reply_lseek)(fuse_req_t, off_t);
    int (*reply_write)(fuse_req_t, size_t);
    int (*reply_ioctl)(fuse_req_t, int, const void *, size_t);
    int (*reply_data)(fuse_req_t, const char *, size_t);
    const struct fuse_ctx *(*context)(fuse_req_t);
} real;
static const char *missing = "fuse_session_new was not called"; /* why no handler was added */

static int find_all(void *libfuse)
{
    struct {
        const char *name;
        void *place;
        int optional;
    } wanted[] = {
        {"fuse_session_new", &real.session_new, 0},
        {"fuse_session_new_versioned", &real.session_new_versioned, 1}, /* from 3.17 on */
        {"fuse_session_receive_buf", &real.receive, 0},
        {"fuse_session_process_buf", &real.process, 0},
        {"fuse_session_fd", &real.descriptor, 0},
        {"fuse_reply_err", &real.reply_err, 0},
        {"fuse_reply_lock", &real.reply_lock, 0},
        {"fuse_reply_lseek", &real.reply_lseek, 0},
        {"fuse_reply_write", &real.reply_write, 0},
        {"fuse_reply_ioctl", &real.reply_ioctl, 0},
        {"fuse_reply_buf", &real.reply_data, 0},
        {"fuse_req_ctx", &real.context, 0},
    };
    for (size_t i = 0; i < sizeof wanted / sizeof *wanted; i++) {
        void *found = dlsym(libfuse, wanted[i].name);
        memcpy(wanted[i].place, &found, sizeof found);
        if (!found && !wanted[i].optional) {
            missing = wanted[i].name;
            return 0;
        }
    }
    return 1;
}

/* Whoever calls us is linked to libfuse; through its handle dlsym finds libfuse's functions, after it. */
static int find_libfuse(void *caller)
{
    Dl_info info;
    void *library = dladdr(caller, &info) ? dlopen(info.dli_fname, RTLD_LAZY | RTLD_NOLOAD) : NULL;
    return library && find_all(library);
}

/* -- requests */

enum { FLOCK, GETLK, SETLK, FALLOCATE, LSEEK, COPY, IOCTL, STATX, INTERRUPT, READ, HANDLERS };
static const char *const names[HANDLERS] = {"flock",           "getlk", "setlk", "fallocate", "lseek",
                                            "copy_file_range", "ioctl", "statx", "interrupt", "read"};
enum { TMPFILE_REQUEST = 51, STATX_REQUEST = 52 }; /* enum fuse_opcode, of newer headers */
static PyObject *handlers[HANDLERS];
static unsigned added; /* bit i: the kernel's requests of that name come here */
static int alive;      /* requests may be answered */

#define OPEN "request"
#define ANSWERED "answered request"

static fuse_req_t take(PyObject *capsule)
{
    fuse_req_t request = PyCapsule_GetPointer(capsule, OPEN);
    if (!request)
        return NULL;
    PyCapsule_SetName(capsule, ANSWERED);
    if (alive)
        return request;
    PyErr_SetString(PyExc_RuntimeError, "the mount is over");
    return NULL;
}

static void drop(PyObject *capsule)
{
    if (alive && PyCapsule_IsValid(capsule, OPEN))
        real.reply_err(PyCapsule_GetPointer(capsule, OPEN), EIO);
}

/* Call the handler with the capsule and what `format` makes of the rest, which begins with "O". */
static void call(int which, fuse_req_t request, const char *format, ...)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    PyObject *capsule = PyCapsule_New(request, OPEN, drop), *arguments = NULL, *result = NULL;
    va_list values;
    if (capsule) {
        va_start(values, format);
        PyObject *rest = Py_VaBuildValue(format, values);
        va_end(values);
        PyObject *first = rest ? PyTuple_Pack(1, capsule) : NULL;
        arguments = first ? PySequence_Concat(first, rest) : NULL;
        Py_XDECREF(first);
        Py_XDECREF(rest);
    } else {
        real.reply_err(request, ENOMEM);
    }
    if (arguments)
        result = PyObject_CallObject(handlers[which], arguments);
    if (result && PyLong_Check(result)) {
        long number = PyLong_AsLong(result);
        fuse_req_t unanswered = take(capsule);
        if (unanswered)
            real.reply_err(unanswered, number < 0 || number > 4095 ? EIO : (int)number);
    }
    if (PyErr_Occurred())
        PyErr_WriteUnraisable(handlers[which]);
    Py_XDECREF(result);
    Py_XDECREF(arguments);
    Py_XDECREF(capsule); /* answers EIO where nobody else will */
    PyGILState_Release(gil);
}

/* The request that is being handed out, as the kernel has sent it. Handlers of pyfuse3 are not told who
 * owns the locks of a file that is closed, nor who writes a file, and how; they may look it up here, before
 * they first wait. */
static struct {
    struct fuse_in_header header;
    char arguments[64];
} current;

static u64 handle_of(const struct fuse_file_info *file) { return file ? file->fh : 0; }

static void on_flock(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *file, int operation)
{
    call(FLOCK, request, "(KKKi)", (u64)inode, handle_of(file), (u64)file->lock_owner, operation);
}

static void on_getlk(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *file,
                     struct flock *lock)
{
    call(GETLK, request, "(KKKiLLi)", (u64)inode, handle_of(file), (u64)file->lock_owner,
         (int)lock->l_type, (long long)lock->l_start, (long long)lock->l_len, (int)lock->l_pid);
}

static void on_setlk(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *file,
                     struct flock *lock, int waits)
{
    call(SETLK, request, "(KKKiLLii)", (u64)inode, handle_of(file), (u64)file->lock_owner,
         (int)lock->l_type, (long long)lock->l_start, (long long)lock->l_len, (int)lock->l_pid, waits);
}

static void on_fallocate(fuse_req_t request, fuse_ino_t inode, int mode, off_t offset, off_t length,
                         struct fuse_file_info *file)
{
    call(FALLOCATE, request, "(KKiLL)", (u64)inode, handle_of(file), mode, (long long)offset,
         (long long)length);
}

static void on_lseek(fuse_req_t request, fuse_ino_t inode, off_t offset, int whence,
                     struct fuse_file_info *file)
{
    if (current.header.opcode == STATX_REQUEST) {
        call(STATX, request, "(K)", (u64)inode);
        return;
    }
    call(LSEEK, request, "(KKLi)", (u64)inode, handle_of(file), (long long)offset, whence);
}

static void on_copy(fuse_req_t request, fuse_ino_t from, off_t from_offset, struct fuse_file_info *source,
                    fuse_ino_t to, off_t to_offset, struct fuse_file_info *target, size_t length,
                    int flags)
{
    call(COPY, request, "(KKLKKLKi)", (u64)from, handle_of(source), (long long)from_offset, (u64)to,
         handle_of(target), (long long)to_offset, (u64)length, flags);
}

static void on_ioctl(fuse_req_t request, fuse_ino_t inode, unsigned command, void *argument,
                     struct fuse_file_info *file, unsigned flags, const void *data, size_t length,
                     size_t room)
{
    (void)argument;
    if (command == TCGETS) { /* isatty(3): Python asks for each file that it opens */
        real.reply_err(request, ENOTTY);
        return;
    }
    call(IOCTL, request, "(KKIIy#K)", (u64)inode, handle_of(file), command, flags,
         data ? (const char *)data : "", (Py_ssize_t)(data ? length : 0), (u64)room);
}

/* -- the table of handlers */

static struct fuse_lowlevel_ops theirs;
static struct {
    unsigned want, spurn; /* FUSE_CAP_* */
} flags;
static struct fuse_conn_info connection;
static const struct fuse_conn_info *agreed; /* the session's own, which libfuse changes after `on_init` */

/* Large writes come through a pipe, so `process` has not seen their arguments. */
static void on_write_buf(fuse_req_t request, fuse_ino_t inode, struct fuse_bufvec *data, off_t offset,
                         struct fuse_file_info *file)
{
    const struct fuse_ctx *caller = real.context(request);
    struct fuse_write_in *arguments = (struct fuse_write_in *)current.arguments;
    current.header.opcode = FUSE_WRITE;
    current.header.pid = caller->pid;
    current.header.uid = caller->uid;
    current.header.gid = caller->gid;
    arguments->flags = file->flags;
    arguments->write_flags = file->writepage ? FUSE_WRITE_CACHE : 0;
    theirs.write_buf(request, inode, data, offset, file);
}

static struct {
    void *mem;
    size_t size;
} held; /* the request that was put back, until it is handed out */

enum { REQUEST_DATA_MAX_BYTES = 1 << 20 }; /* what lanes and runs take */

static void on_init(void *data, struct fuse_conn_info *info)
{
    if (theirs.init)
        theirs.init(data, info);
    info->want = (info->want | (flags.want & info->capable)) & ~flags.spurn;
    /* A request that the kernel holds back keeps pages locked of which the mount does not know. */
    info->max_background = UINT16_MAX;
    info->congestion_threshold = 9; /* the kernel's default, which limits read-ahead */
    /* libfuse allows 256 pages in a request, however large they are, and derives that number from `max_write`.
     * An INIT that was put back may have been answered before, and the kernel keeps the first limit. */
    if (!held.mem && info->max_write > REQUEST_DATA_MAX_BYTES)
        info->max_write = REQUEST_DATA_MAX_BYTES;
    connection = *info;
    agreed = info;
}

static void on_destroy(void *data)
{
    alive = 0;
    agreed = NULL;
    if (theirs.destroy)
        theirs.destroy(data);
}

/* A copy of the table with our handlers where it has none; `size` may grow. */
static const void *with_ours(const void *table, size_t *size)
{
    static union {
        struct fuse_lowlevel_ops ops;
        char room[2048]; /* for what a newer libfuse has in it beyond what we know */
    } ours;
    added = 0;
    if (!table || *size > sizeof ours) {
        missing = "a table of handlers as we know it";
        return table;
    }
    memset(&ours, 0, sizeof ours);
    memcpy(&ours, table, *size);
    theirs = ours.ops;
#define ADD(which, member, function)      \
    if (handlers[which] && !ours.ops.member) { \
        ours.ops.member = function;       \
        added |= 1u << which;             \
    }
    ADD(FLOCK, flock, on_flock)
    ADD(GETLK, getlk, on_getlk)
    ADD(SETLK, setlk, on_setlk)
    ADD(FALLOCATE, fallocate, on_fallocate)
    ADD(LSEEK, lseek, on_lseek)
    ADD(COPY, copy_file_range, on_copy)
    ADD(IOCTL, ioctl, on_ioctl)
#undef ADD
    if (handlers[STATX] && added >> LSEEK & 1)
        added |= 1u << STATX;
    if (theirs.write_buf)
        ours.ops.write_buf = on_write_buf;
    ours.ops.init = on_init;
    ours.ops.destroy = on_destroy;
    size_t least = offsetof(struct fuse_lowlevel_ops, lseek) + sizeof ours.ops.lseek;
    if (*size < least)
        *size = least;
    alive = 1;
    missing = "";
    return &ours;
}

/* -- found in place of libfuse's. The headers declare these differently from version to version. */

#define IN_PLACE_OF(name) __asm__(name) __attribute__((visibility("default")))

struct fuse_session *new_session(struct fuse_args *, const void *, size_t, void *)
    IN_PLACE_OF("fuse_session_new");
struct fuse_session *new_session_versioned(struct fuse_args *, const void *, size_t, const void *,
                                           void *) IN_PLACE_OF("fuse_session_new_versioned");
int receive(struct fuse_session *, struct fuse_buf *) IN_PLACE_OF("fuse_session_receive_buf");
void process(struct fuse_session *, struct fuse_buf *) IN_PLACE_OF("fuse_session_process_buf");

struct fuse_session *new_session(struct fuse_args *arguments, const void *table, size_t size, void *data)
{
    if (find_libfuse(__builtin_return_address(0)))
        table = with_ours(table, &size);
    return real.session_new ? real.session_new(arguments, table, size, data) : NULL;
}

struct fuse_session *new_session_versioned(struct fuse_args *arguments, const void *table, size_t size,
                                           const void *version, void *data)
{
    if (find_libfuse(__builtin_return_address(0)))
        table = with_ours(table, &size);
    if (!real.session_new_versioned)
        return NULL;
    return real.session_new_versioned(arguments, table, size, version, data);
}

static void *spare; /* memory for a request, which nobody uses just now */

static void keep_memory(struct fuse_buf *);

static int is_taken_by_lane(const struct fuse_buf *buffer, size_t length)
{
    const struct fuse_in_header *header = buffer->mem;
    if (!handlers[READ] || buffer->flags & FUSE_BUF_IS_FD || length < sizeof *header ||
        header->opcode != FUSE_READ)
        return 0;
    PyGILState_STATE gil = PyGILState_Ensure();
    PyObject *result = PyObject_CallFunction(handlers[READ], "y#", buffer->mem, (Py_ssize_t)length);
    int is_taken = result == Py_True;
    if (!result)
        PyErr_WriteUnraisable(handlers[READ]);
    Py_XDECREF(result);
    PyGILState_Release(gil);
    return is_taken;
}

int receive(struct fuse_session *session, struct fuse_buf *buffer)
{
    if (!real.receive && !find_libfuse(__builtin_return_address(0)))
        return -ENOSYS;
    if (held.mem) {
        free(buffer->mem);
        buffer->mem = held.mem;
        buffer->size = held.size;
        buffer->flags = 0;
        return held.size;
    }
    if (!buffer->mem) {
        buffer->mem = spare; /* where there is none, libfuse makes it */
        spare = NULL;
    }
    int length = real.receive(session, buffer);
    if (length > 0 && is_taken_by_lane(buffer, length)) {
        keep_memory(buffer);
        return -EINTR;
    }
    return length == -EAGAIN ? -EINTR : length; /* it was withdrawn: pyfuse3 waits for the next one */
}

/* The request has been handed out. Memory that was put back, or made before INIT, is too small for others. */
static void keep_memory(struct fuse_buf *buffer)
{
    if (spare || held.mem || current.header.opcode == FUSE_INIT)
        free(buffer->mem);
    else
        spare = buffer->mem;
    buffer->mem = held.mem = NULL;
}

/* Hand on the kernel's INIT, and say in the answer that the kernel may ask for several things in a directory
 * at once. Nobody else writes to the kernel before it has that answer. */
static void begin(struct fuse_session *session, const struct fuse_buf *buffer)
{
    struct {
        struct fuse_out_header header;
        struct fuse_init_out about;
    } answer;
    int device = real.descriptor(session), ends[2], kept = fcntl(device, F_DUPFD_CLOEXEC, 0);
    if (kept < 0 || pipe2(ends, O_CLOEXEC | O_NONBLOCK) < 0) {
        real.process(session, buffer);
    } else {
        dup3(ends[1], device, O_CLOEXEC);
        real.process(session, buffer);
        dup3(kept, device, O_CLOEXEC);
        ssize_t length = read(ends[0], &answer, sizeof answer);
        size_t least = offsetof(struct fuse_init_out, flags) + sizeof answer.about.flags;
        if (length >= (ssize_t)(sizeof answer.header + least) && !answer.header.error)
            answer.about.flags |= connection.want & FUSE_PARALLEL_DIROPS; /* the same bit in both */
        /* ENOENT: an earlier process has answered (`fuse.resuming`) */
        if (length > 0 && write(device, &answer, length) < 0 && errno != ENOENT)
            perror("fuse: the kernel does not take the answer to INIT");
        close(ends[0]);
        close(ends[1]);
    }
    if (kept >= 0)
        close(kept);
}

static u64 root = FUSE_ROOT_ID; /* the inode that the mount shows */
static u64 first_request;       /* the number of the first one after INIT */

static void replace_root(struct fuse_in_header *header, size_t size)
{
    uint64_t *new_directory = (uint64_t *)(header + 1);
    int is_rename = header->opcode == FUSE_RENAME || header->opcode == FUSE_RENAME2;
    if (header->nodeid == FUSE_ROOT_ID)
        header->nodeid = root;
    if (is_rename && size >= sizeof *header + sizeof *new_directory && *new_directory == FUSE_ROOT_ID)
        *new_directory = root;
}

void process(struct fuse_session *session, struct fuse_buf *buffer)
{
    memset(&current, 0, sizeof current);
    if (!(buffer->flags & FUSE_BUF_IS_FD) && buffer->mem && buffer->size >= sizeof current.header) {
        replace_root(buffer->mem, buffer->size);
        memcpy(&current, buffer->mem, buffer->size < sizeof current ? buffer->size : sizeof current);
        struct fuse_in_header *header = buffer->mem;
        if (!first_request && header->opcode != FUSE_INIT && header->opcode != FUSE_INTERRUPT)
            first_request = header->unique;
        if (header->opcode == TMPFILE_REQUEST)
            header->opcode = FUSE_CREATE;
        else if (header->opcode == STATX_REQUEST && added >> STATX & 1)
            header->opcode = FUSE_LSEEK;
    }
    if (!real.process && !find_libfuse(__builtin_return_address(0)))
        return;
    int is_interrupt = current.header.opcode == FUSE_INTERRUPT;
    u64 request = ((struct fuse_interrupt_in *)current.arguments)->unique;
    if (current.header.opcode == FUSE_INIT && !real.session_new_versioned)
        begin(session, buffer);
    else
        real.process(session, buffer);
    keep_memory(buffer);
    if (!is_interrupt || !handlers[INTERRUPT])
        return;
    PyGILState_STATE gil = PyGILState_Ensure();
    PyObject *result = PyObject_CallFunction(handlers[INTERRUPT], "K", request);
    if (!result)
        PyErr_WriteUnraisable(handlers[INTERRUPT]);
    Py_XDECREF(result);
    PyGILState_Release(gil);
}

/* -- for Python */

static PyObject *set_handler(PyObject *module, PyObject *arguments)
{
    const char *name;
    PyObject *handler;
    if (!PyArg_ParseTuple(arguments, "sO", &name, &handler))
        return NULL;
    for (int i = 0; i < HANDLERS; i++)
        if (!strcmp(name, names[i])) {
            Py_INCREF(handler);
            Py_XSETREF(handlers[i], handler);
            Py_RETURN_NONE;
        }
    return PyErr_Format(PyExc_KeyError, "%s", name);
}

static PyObject *set_flags(PyObject *module, PyObject *arguments)
{
    if (!PyArg_ParseTuple(arguments, "II", &flags.want, &flags.spurn))
        return NULL;
    Py_RETURN_NONE;
}

static PyObject *set_root(PyObject *module, PyObject *arguments)
{
    if (!PyArg_ParseTuple(arguments, "K", &root))
        return NULL;
    Py_RETURN_NONE;
}

static PyObject *get_first(PyObject *module, PyObject *nothing)
{
    return PyLong_FromUnsignedLongLong(first_request);
}

static PyObject *sent(int result) { return PyLong_FromLong(result); }

static PyObject *reply_error(PyObject *module, PyObject *arguments)
{
    PyObject *capsule;
    int number;
    if (!PyArg_ParseTuple(arguments, "Oi", &capsule, &number))
        return NULL;
    fuse_req_t request = take(capsule);
    return request ? sent(real.reply_err(request, number)) : NULL;
}

static PyObject *reply_offset(PyObject *module, PyObject *arguments)
{
    PyObject *capsule;
    long long offset;
    if (!PyArg_ParseTuple(arguments, "OL", &capsule, &offset))
        return NULL;
    fuse_req_t request = take(capsule);
    return request ? sent(real.reply_lseek(request, offset)) : NULL;
}

static PyObject *reply_count(PyObject *module, PyObject *arguments)
{
    PyObject *capsule;
    u64 count;
    if (!PyArg_ParseTuple(arguments, "OK", &capsule, &count))
        return NULL;
    fuse_req_t request = take(capsule);
    return request ? sent(real.reply_write(request, count)) : NULL;
}

static PyObject *reply_lock(PyObject *module, PyObject *arguments)
{
    PyObject *capsule;
    int type, pid;
    long long start, length;
    if (!PyArg_ParseTuple(arguments, "OiLLi", &capsule, &type, &start, &length, &pid))
        return NULL;
    struct flock lock = {.l_type = type, .l_start = start, .l_len = length, .l_pid = pid};
    fuse_req_t request = take(capsule);
    return request ? sent(real.reply_lock(request, &lock)) : NULL;
}

static PyObject *reply_ioctl(PyObject *module, PyObject *arguments)
{
    PyObject *capsule;
    int result;
    const char *data;
    Py_ssize_t length;
    if (!PyArg_ParseTuple(arguments, "Oiy#", &capsule, &result, &data, &length))
        return NULL;
    fuse_req_t request = take(capsule);
    return request ? sent(real.reply_ioctl(request, result, data, length)) : NULL;
}

static PyObject *reply_data(PyObject *module, PyObject *arguments)
{
    PyObject *capsule;
    const char *data;
    Py_ssize_t length;
    if (!PyArg_ParseTuple(arguments, "Oy#", &capsule, &data, &length))
        return NULL;
    fuse_req_t request = take(capsule);
    return request ? sent(real.reply_data(request, data, length)) : NULL;
}

static PyObject *put_back(PyObject *module, PyObject *arguments)
{
    const char *request;
    Py_ssize_t length;
    if (!PyArg_ParseTuple(arguments, "y#", &request, &length))
        return NULL;
    if (held.mem || (size_t)length < sizeof current.header)
        return PyErr_Format(PyExc_ValueError, "only one whole request can be put back");
    if (!(held.mem = malloc(length)))
        return PyErr_NoMemory();
    memcpy(held.mem, request, held.size = length);
    Py_RETURN_NONE;
}

/* The kernel refuses to read into less memory than the largest write needs, with its headers. */
static PyObject *request_bytes(PyObject *module, PyObject *nothing)
{
    return PyLong_FromSize_t((size_t)FUSE_MIN_READ_BUFFER + (agreed ? agreed->max_write : 0));
}

static PyObject *get_current(PyObject *module, PyObject *nothing)
{
    return Py_BuildValue("(IKIy#KII)", current.header.opcode, (u64)current.header.unique,
                         current.header.pid, current.arguments, (Py_ssize_t)sizeof current.arguments,
                         (u64)current.header.nodeid, current.header.uid, current.header.gid);
}

static PyObject *get_state(PyObject *module, PyObject *nothing)
{
    PyObject *found = PyList_New(0);
    for (int i = 0; found && i < HANDLERS; i++)
        if (added >> i & 1) {
            PyObject *name = PyUnicode_FromString(names[i]);
            if (!name || PyList_Append(found, name))
                Py_CLEAR(found);
            Py_XDECREF(name);
        }
    return found ? Py_BuildValue("(NsII)", found, missing, connection.capable, connection.want)
                 : NULL;
}

static PyMethodDef methods[] = {
    {"set_handler", set_handler, METH_VARARGS, NULL},
    {"set_flags", set_flags, METH_VARARGS, NULL},
    {"set_root", set_root, METH_VARARGS, NULL},
    {"first_request", get_first, METH_NOARGS, NULL},
    {"reply_error", reply_error, METH_VARARGS, NULL},
    {"reply_offset", reply_offset, METH_VARARGS, NULL},
    {"reply_count", reply_count, METH_VARARGS, NULL},
    {"reply_lock", reply_lock, METH_VARARGS, NULL},
    {"reply_ioctl", reply_ioctl, METH_VARARGS, NULL},
    {"reply_data", reply_data, METH_VARARGS, NULL},
    {"put_back", put_back, METH_VARARGS, NULL},
    {"request_bytes", request_bytes, METH_NOARGS, NULL},
    {"current", get_current, METH_NOARGS, NULL},
    {"state", get_state, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

#define FORM 9 /* of what is answered: calls.py, _runs.c and lanes/module.c have the same; all rise together */

static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "_calls", NULL, -1, methods,
                                    NULL,                  NULL,     NULL, NULL};

PyMODINIT_FUNC PyInit__calls(void)
{
    Dl_info info; /* Python keeps a module's names to itself: load it once more, for all */
    if (!dladdr((void *)PyInit__calls, &info) ||
        !dlopen(info.dli_fname, RTLD_NOW | RTLD_GLOBAL | RTLD_NOLOAD))
        return PyErr_Format(PyExc_ImportError, "its names cannot be made global: %s", dlerror());
    PyObject *made = PyModule_Create(&module);
    if (made && PyModule_AddIntConstant(made, "FORM", FORM) < 0)
        Py_CLEAR(made);
    return made;
}
