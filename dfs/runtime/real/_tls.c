/* dfs.runtime.real._tls: TLS 1.3 on a non-blocking socket, with the loop over records in C.
 *
 * OpenSSL does the handshake, and parses, encrypts and verifies all records. This module only moves
 * bytes, without the GIL: from the caller's buffers to OpenSSL and back, and between OpenSSL and the
 * socket by one system call for many records. `tls.py` makes a stream of it, and `_tls.pyi` describes the
 * methods.
 *
 * A session belongs to one event loop. That loop may hand a buffer to a second thread, which fills it
 * (`serve`). Two locks keep them apart, and are taken in this order:
 * - `receiving` guards `in`, `end`, `fill` and the closing of descriptors;
 * - `openssl` guards the SSL object and `out`.
 * Nobody waits for the network or the GIL while holding one.
 * Or the loop lends the whole session to a lane (`_tls.h`), until it closes both.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <pthread.h>
#include <sys/eventfd.h>
#include <sys/socket.h>

#include "_tls.h"

enum {
    RECORD_BYTES = 16 << 10, /* the largest payload of a record */
    BATCH_BYTES = 240 << 10, /* of records for one system call; they stay in the processor's cache */
    QUEUE_BYTES = BATCH_BYTES + 2 * RECORD_BYTES,
    /* The thread returns a buffer early if the link is slow, so that the loop sees the progress. */
    FILL_WAITS = 16,
    FILL_WAIT_MS = 3,
    THREAD_IDLE_S = 1,
};

/* All are standard. AES-128 takes three quarters of the time of OpenSSL's first choice, AES-256. */
#define CIPHERS "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"
#define CONTEXT "SSL_CTX"

/* Encrypted bytes. An empty queue begins at 0 again, so small messages touch only its first page. */
typedef struct {
    char *data;
    size_t start, stop;
} Queue;

/* An errno, or IN_ORDER, or 0 for nothing. With EPROTO, `reason` is OpenSSL's. */
typedef struct {
    int number;
    const char *reason;
} Problem;
enum { IN_ORDER = -1 };

typedef struct {
    PyObject_HEAD
    SSL *ssl;
    int socket;    /* Python owns it; -1 after `close` */
    int owes_byte; /* the last byte in `out` was not reported as sent */
    Queue in, out;
    Problem end; /* why nothing more will be received */
    _Atomic unsigned long long sent_bytes, received_bytes;
    pthread_mutex_t receiving, openssl;
    struct {
        Py_buffer buffer;
        size_t done_bytes;
        int is_wanted, waits_left, has_thread;
        int event; /* an eventfd, or -1 */
        pthread_cond_t begun;
    } fill;
} Session;

static size_t queued(const Queue *queue) { return queue->stop - queue->start; }

static void consume(Queue *queue, size_t count)
{
    if ((queue->start += count) == queue->stop)
        queue->start = queue->stop = 0;
}

static Problem openssl_problem(void)
{
    const char *reason = ERR_reason_error_string(ERR_peek_error());
    ERR_clear_error();
    return (Problem){EPROTO, reason ? reason : "TLS has failed"};
}

static PyObject *raise_problem(Problem problem)
{
    const char *text = problem.reason ? problem.reason : strerror(problem.number);
    PyObject *arguments = Py_BuildValue("(iN)", problem.number, PyUnicode_DecodeFSDefault(text));
    if (arguments)
        PyErr_SetObject(PyExc_OSError, arguments);
    Py_XDECREF(arguments);
    return NULL;
}

/* -- between OpenSSL and the queues */

static BIO_METHOD *queues;

static int read_queue(BIO *bio, char *into, size_t most, size_t *count)
{
    Queue *in = &((Session *)BIO_get_data(bio))->in;
    *count = Py_MIN(most, queued(in));
    memcpy(into, in->data + in->start, *count);
    consume(in, *count);
    BIO_clear_retry_flags(bio);
    if (!*count)
        BIO_set_retry_read(bio);
    return *count > 0;
}

/* Senders stop at BATCH_BYTES. So there is space, unless a peer provokes answers and reads none. */
static int write_queue(BIO *bio, const char *data, size_t length, size_t *count)
{
    Queue *out = &((Session *)BIO_get_data(bio))->out;
    BIO_clear_retry_flags(bio);
    if (length > QUEUE_BYTES - out->stop)
        return 0;
    memcpy(out->data + out->stop, data, length);
    out->stop += *count = length;
    return 1;
}

static long control_queue(BIO *bio, int command, long number, void *pointer)
{
    return command == BIO_CTRL_FLUSH;
}

/* -- between the queues and the socket */

/* Returns 0 if all of `out` is sent, else an errno. */
static int push(Session *self)
{
    Queue *out = &self->out;
    if (!queued(out))
        return 0;
    ssize_t sent = send(self->socket, out->data + out->start, queued(out), MSG_NOSIGNAL);
    if (sent < 0)
        return errno == EINTR ? EAGAIN : errno;
    consume(out, sent);
    return queued(out) ? EAGAIN : 0;
}

/* Fills `in`, which is empty. Returns the number of bytes. */
static size_t fetch(Session *self)
{
    ssize_t got = recv(self->socket, self->in.data, QUEUE_BYTES, 0);
    if (got > 0)
        return self->in.stop = got;
    if (!got || (errno != EAGAIN && errno != EINTR))
        self->end.number = got ? errno : IN_ORDER;
    return 0;
}

/* -- sending */

/* Returns how many bytes OpenSSL has taken. Some of them may be left in `out`. */
static size_t encrypt_all(Session *self, const struct iovec *buffers, size_t count, Problem *problem)
{
    char joined[RECORD_BYTES];
    size_t taken = self->owes_byte, offset = taken, next = 0;
    while (next < count) {
        if (offset >= buffers[next].iov_len) {
            offset -= buffers[next++].iov_len;
            continue;
        }
        if (self->out.stop >= BATCH_BYTES && (problem->number = push(self)))
            return taken;
        const char *data = (char *)buffers[next].iov_base + offset;
        size_t length = Py_MIN(buffers[next].iov_len - offset, RECORD_BYTES);
        offset += length;
        /* Only whole buffers are joined. So the owed byte is never the first one of a longer buffer,
         * which the caller would think that it may still withdraw. */
        while (length < RECORD_BYTES && next + 1 < count &&
               length + buffers[next + 1].iov_len <= RECORD_BYTES) {
            if (data != joined)
                data = memcpy(joined, data, length);
            offset = buffers[++next].iov_len;
            memcpy(joined + length, buffers[next].iov_base, offset);
            length += offset;
        }
        if (!SSL_write_ex(self->ssl, data, length, &length)) {
            *problem = openssl_problem();
            return taken;
        }
        taken += length;
    }
    problem->number = push(self);
    return taken;
}

/* A full socket is no problem. */
static size_t send_parts(Session *self, const struct iovec *parts, size_t count, Problem *problem)
{
    size_t sent = 0;
    pthread_mutex_lock(&self->openssl);
    if (!(problem->number = push(self)) && (sent = encrypt_all(self, parts, count, problem))) {
        self->owes_byte = queued(&self->out) > 0;
        sent -= self->owes_byte;
    }
    pthread_mutex_unlock(&self->openssl);
    if (problem->number == EAGAIN)
        problem->number = 0;
    self->sent_bytes += sent;
    return sent;
}

static PyObject *send_buffers(Session *self, const Py_buffer *buffers, size_t count)
{
    struct iovec *parts = PyMem_New(struct iovec, count);
    if (!parts)
        return PyErr_NoMemory();
    for (size_t at = 0; at < count; at++)
        parts[at] = (struct iovec){buffers[at].buf, buffers[at].len};
    Problem problem = {0};
    size_t sent;
    Py_BEGIN_ALLOW_THREADS
    sent = send_parts(self, parts, count, &problem);
    Py_END_ALLOW_THREADS
    PyMem_Free(parts);
    return problem.number ? raise_problem(problem) : PyLong_FromSize_t(sent);
}

static PyObject *session_send(Session *self, PyObject *sequence)
{
    PyObject *items = PySequence_Tuple(sequence), *result = NULL;
    if (!items)
        return NULL;
    size_t count = PyTuple_GET_SIZE(items), held = 0;
    Py_buffer *buffers = PyMem_New(Py_buffer, count);
    while (buffers && held < count &&
           !PyObject_GetBuffer(PyTuple_GET_ITEM(items, held), &buffers[held], PyBUF_SIMPLE))
        held++;
    if (!buffers)
        PyErr_NoMemory();
    else if (held == count)
        result = send_buffers(self, buffers, count);
    while (held)
        PyBuffer_Release(&buffers[--held]);
    PyMem_Free(buffers);
    Py_DECREF(items);
    return result;
}

/* -- receiving */

static int has_input(Session *self)
{
    if (queued(&self->in))
        return 1;
    pthread_mutex_lock(&self->openssl);
    int pending = SSL_pending(self->ssl);
    pthread_mutex_unlock(&self->openssl);
    return pending > 0;
}

static size_t decrypt_record(Session *self, char *into, size_t most)
{
    size_t count = 0;
    pthread_mutex_lock(&self->openssl);
    if (!SSL_read_ex(self->ssl, into, most, &count)) {
        int why = SSL_get_error(self->ssl, 0);
        if (why != SSL_ERROR_WANT_READ)
            self->end = why == SSL_ERROR_ZERO_RETURN ? (Problem){IN_ORDER, NULL} : openssl_problem();
        count = 0;
    }
    pthread_mutex_unlock(&self->openssl);
    return count;
}

/* Stops before `length` only if the socket is empty or has ended, or after many records without data. */
static size_t decrypt_all(Session *self, char *into, size_t length)
{
    size_t filled = 0, fetches_left = 2 + length / RECORD_BYTES;
    if (ERR_peek_error()) /* of other code in this thread; SSL_get_error would take it for ours */
        ERR_clear_error();
    while (filled < length && !self->end.number) {
        if (has_input(self))
            filled += decrypt_record(self, into + filled, length - filled);
        else if (!fetches_left--)
            break;
        else if (fetch(self) < QUEUE_BYTES)
            fetches_left = 0;
    }
    return filled;
}

/* The result of a receive. The end is reported only after all data before it. */
static PyObject *received(Session *self, size_t count)
{
    self->received_bytes += count;
    if (count || self->end.number == IN_ORDER)
        return PyLong_FromSize_t(count);
    return self->end.number ? raise_problem(self->end) : Py_NewRef(Py_None);
}

/* Outside of a fill the thread touches nothing that a receive does, so the loop needs no lock then. */
static int is_filling(Session *self)
{
    if (self->fill.buffer.obj)
        PyErr_SetString(PyExc_RuntimeError, "another task is receiving from this stream");
    return self->fill.buffer.obj != NULL;
}

static PyObject *session_receive(Session *self, PyObject *destination)
{
    Py_buffer buffer;
    size_t count;
    if (is_filling(self) || PyObject_GetBuffer(destination, &buffer, PyBUF_WRITABLE))
        return NULL;
    Py_BEGIN_ALLOW_THREADS
    count = decrypt_all(self, buffer.buf, buffer.len);
    Py_END_ALLOW_THREADS
    PyBuffer_Release(&buffer);
    return received(self, count);
}

static PyObject *session_is_readable(Session *self, PyObject *nothing)
{
    return is_filling(self) ? NULL : PyBool_FromLong(self->end.number || has_input(self));
}

/* -- receiving in a thread */

static PyObject *session_begin_fill(Session *self, PyObject *destination)
{
    if (self->socket < 0)
        return raise_problem(self->end);
    if (self->fill.event < 0 && (self->fill.event = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) < 0)
        return PyErr_SetFromErrno(PyExc_OSError);
    if (is_filling(self) || PyObject_GetBuffer(destination, &self->fill.buffer, PyBUF_WRITABLE))
        return NULL;
    pthread_mutex_lock(&self->receiving);
    int has_thread = self->fill.has_thread;
    self->fill.is_wanted = 1;
    self->fill.done_bytes = 0;
    self->fill.waits_left = FILL_WAITS;
    pthread_mutex_unlock(&self->receiving);
    pthread_cond_signal(&self->fill.begun);
    return Py_BuildValue("(iO)", self->fill.event, has_thread ? Py_True : Py_False);
}

/* Returns whether the thread was still at work. It does not touch the buffer after this. */
static int stop_fill(Session *self)
{
    pthread_mutex_lock(&self->receiving);
    int was_wanted = self->fill.is_wanted;
    self->fill.is_wanted = 0;
    pthread_mutex_unlock(&self->receiving);
    return was_wanted;
}

static PyObject *session_interrupt_fill(Session *self, PyObject *nothing)
{
    if (stop_fill(self))
        eventfd_write(self->fill.event, 1);
    Py_RETURN_NONE;
}

static PyObject *session_end_fill(Session *self, PyObject *nothing)
{
    eventfd_t ignored;
    stop_fill(self);
    if (self->socket >= 0)
        eventfd_read(self->fill.event, &ignored);
    size_t count = self->fill.buffer.obj && self->socket >= 0 ? self->fill.done_bytes : 0;
    PyBuffer_Release(&self->fill.buffer);
    return received(self, count);
}

static int await_fill(Session *self)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += THREAD_IDLE_S;
    while (!self->fill.is_wanted && self->socket >= 0)
        if (pthread_cond_timedwait(&self->fill.begun, &self->receiving, &until))
            break;
    return self->fill.is_wanted;
}

/* Takes what has arrived, then waits for more or wakes the loop. An event that comes late only makes the
 * loop end its next fill early. */
static void fill_some(Session *self)
{
    size_t done = self->fill.done_bytes, length = self->fill.buffer.len;
    done += decrypt_all(self, (char *)self->fill.buffer.buf + done, length - done);
    int goes_on = done < length && !self->end.number && self->fill.waits_left--;
    struct pollfd readable = {self->socket, POLLIN, 0};
    self->fill.done_bytes = done;
    self->fill.is_wanted = goes_on;
    pthread_mutex_unlock(&self->receiving);
    if (goes_on)
        poll(&readable, 1, FILL_WAIT_MS);
    else
        eventfd_write(self->fill.event, 1);
    pthread_mutex_lock(&self->receiving);
}

/* The loop or the thread closes the eventfd, whichever is the last to use it. */
static void close_unused_event(Session *self)
{
    if (self->socket < 0 && !self->fill.has_thread && self->fill.event >= 0) {
        close(self->fill.event);
        self->fill.event = -1;
    }
}

static PyObject *session_serve(Session *self, PyObject *nothing)
{
    Py_BEGIN_ALLOW_THREADS
    pthread_mutex_lock(&self->receiving);
    if (!self->fill.has_thread) {
        self->fill.has_thread = 1;
        while (await_fill(self))
            fill_some(self);
        self->fill.has_thread = 0;
        close_unused_event(self);
    }
    pthread_mutex_unlock(&self->receiving);
    Py_END_ALLOW_THREADS
    Py_RETURN_NONE;
}

/* -- the beginning and the end */

static PyObject *session_handshake(Session *self, PyObject *nothing)
{
    if (is_filling(self))
        return NULL;
    if (!queued(&self->in))
        fetch(self);
    ERR_clear_error();
    int result = SSL_do_handshake(self->ssl);
    int has_failed = result != 1 && SSL_get_error(self->ssl, result) != SSL_ERROR_WANT_READ;
    int unsent = push(self); /* after a failure, the alert that says why */
    if (has_failed)
        return raise_problem(self->end = openssl_problem());
    if (result != 1 && self->end.number)
        return raise_problem((Problem){ECONNRESET, "the connection ended before keys were agreed on"});
    if (unsent && unsent != EAGAIN)
        return raise_problem((Problem){unsent, NULL});
    return PyUnicode_FromString(unsent ? "write" : result == 1 ? "" : "read");
}

static PyObject *session_peer_certificate(Session *self, PyObject *nothing)
{
    unsigned char *der = NULL;
    X509 *certificate = SSL_get_peer_certificate(self->ssl);
    int length = certificate ? i2d_X509(certificate, &der) : 0;
    PyObject *result = PyBytes_FromStringAndSize((char *)der, Py_MAX(length, 0));
    OPENSSL_free(der);
    X509_free(certificate);
    return result;
}

static PyObject *session_version(Session *self, PyObject *nothing)
{
    return PyUnicode_FromString(SSL_get_version(self->ssl));
}

static PyObject *session_carried_bytes(Session *self, PyObject *nothing)
{
    return PyLong_FromUnsignedLongLong(Py_MAX(self->sent_bytes, self->received_bytes));
}

static PyObject *session_close(Session *self, PyObject *nothing)
{
    pthread_mutex_lock(&self->receiving);
    if (SSL_get_shutdown(self->ssl) == SSL_RECEIVED_SHUTDOWN && !queued(&self->out)) {
        SSL_shutdown(self->ssl); /* the peer may wait for this answer to its close_notify */
        ERR_clear_error();
        push(self);
    }
    self->socket = -1;
    self->end = (Problem){EBADF, "the stream is closed"};
    self->fill.is_wanted = 0;
    close_unused_event(self);
    pthread_mutex_unlock(&self->receiving);
    pthread_cond_signal(&self->fill.begun);
    Py_RETURN_NONE;
}

/* No thread is in `serve` any more: that call holds a reference. */
static void session_free(Session *self)
{
    self->socket = -1;
    close_unused_event(self);
    PyBuffer_Release(&self->fill.buffer);
    SSL_free(self->ssl);
    free(self->in.data);
    free(self->out.data);
    Py_TYPE(self)->tp_free(self);
}

static PyObject *session_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords)
{
    PyObject *capsule;
    int socket;
    if (!PyArg_ParseTuple(arguments, "Oi", &capsule, &socket))
        return NULL;
    SSL_CTX *context = PyCapsule_GetPointer(capsule, CONTEXT);
    Session *self = context ? (Session *)type->tp_alloc(type, 0) : NULL;
    if (!self)
        return NULL;
    self->socket = socket;
    self->fill.event = -1;
    pthread_mutex_init(&self->receiving, NULL);
    pthread_mutex_init(&self->openssl, NULL);
    pthread_cond_init(&self->fill.begun, NULL);
    self->in.data = malloc(QUEUE_BYTES);
    self->out.data = malloc(QUEUE_BYTES);
    self->ssl = SSL_new(context);
    BIO *bio = self->in.data && self->out.data && self->ssl ? BIO_new(queues) : NULL;
    if (!bio) {
        Py_DECREF(self);
        return PyErr_NoMemory();
    }
    BIO_set_data(bio, self);
    BIO_set_init(bio, 1);
    SSL_set_bio(self->ssl, bio, bio);
    (SSL_is_server(self->ssl) ? SSL_set_accept_state : SSL_set_connect_state)(self->ssl);
    return (PyObject *)self;
}

static int use_identity(SSL_CTX *context, const char *pem)
{
    BIO *text = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = text ? PEM_read_bio_PrivateKey(text, NULL, NULL, "") : NULL;
    X509 *certificate = key ? PEM_read_bio_X509(text, NULL, NULL, "") : NULL;
    int is_used = certificate && SSL_CTX_use_cert_and_key(context, certificate, key, NULL, 1);
    X509_free(certificate);
    EVP_PKEY_free(key);
    BIO_free(text);
    return is_used;
}

static void free_context(PyObject *capsule) { SSL_CTX_free(PyCapsule_GetPointer(capsule, CONTEXT)); }

static PyObject *make_context(PyObject *module, PyObject *arguments)
{
    const char *curve, *identity;
    if (!PyArg_ParseTuple(arguments, "sy", &curve, &identity))
        return NULL;
    SSL_CTX *context = SSL_CTX_new(*identity ? TLS_server_method() : TLS_client_method());
    int is_ready = context && SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION) &&
                   SSL_CTX_set_ciphersuites(context, CIPHERS) &&
                   SSL_CTX_set1_groups_list(context, curve) && SSL_CTX_set_num_tickets(context, 0) &&
                   (!*identity || use_identity(context, identity));
    PyObject *capsule =
        is_ready ? PyCapsule_New(context, CONTEXT, free_context) : raise_problem(openssl_problem());
    if (!capsule)
        SSL_CTX_free(context);
    return capsule;
}

#define METHOD(name, arguments) {#name, (PyCFunction)session_##name, arguments, NULL}
static PyMethodDef session_methods[] = {
    METHOD(handshake, METH_NOARGS),
    METHOD(peer_certificate, METH_NOARGS),
    METHOD(version, METH_NOARGS),
    METHOD(carried_bytes, METH_NOARGS),
    METHOD(send, METH_O),
    METHOD(receive, METH_O),
    METHOD(is_readable, METH_NOARGS),
    METHOD(begin_fill, METH_O),
    METHOD(interrupt_fill, METH_NOARGS),
    METHOD(end_fill, METH_NOARGS),
    METHOD(serve, METH_NOARGS),
    METHOD(close, METH_NOARGS),
    {0},
};

static PyTypeObject session_type = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "dfs.runtime.real._tls.Session",
    .tp_basicsize = sizeof(Session),
    .tp_new = session_new,
    .tp_dealloc = (destructor)session_free,
    .tp_methods = session_methods,
};

/* -- for lanes */

static ssize_t lent_send(PyObject *session, const struct iovec *parts, size_t count)
{
    Problem problem = {0};
    ssize_t sent = send_parts((Session *)session, parts, count, &problem);
    return problem.number ? -1 : sent;
}

static ssize_t lent_receive(PyObject *session, void *into, size_t most)
{
    Session *self = (Session *)session;
    ssize_t count = decrypt_all(self, into, most);
    self->received_bytes += count;
    return !count && self->end.number ? -1 : count;
}

static int lent_is_readable(PyObject *session)
{
    Session *self = (Session *)session;
    return self->end.number || has_input(self);
}

static TlsCalls calls = {&session_type, lent_send, lent_receive, lent_is_readable};

static PyMethodDef functions[] = {{"context", make_context, METH_VARARGS, NULL}, {0}};
static PyModuleDef module = {PyModuleDef_HEAD_INIT, .m_name = "_tls", .m_size = -1, .m_methods = functions};

PyMODINIT_FUNC PyInit__tls(void)
{
    if (!(queues = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "queues")))
        return PyErr_NoMemory();
    BIO_meth_set_read_ex(queues, read_queue);
    BIO_meth_set_write_ex(queues, write_queue);
    BIO_meth_set_ctrl(queues, control_queue);
    PyObject *made = PyModule_Create(&module);
    PyObject *capsule = made ? PyCapsule_New(&calls, TLS_CALLS, NULL) : NULL;
    if (!capsule || PyModule_AddType(made, &session_type) || PyModule_AddObjectRef(made, "calls", capsule))
        Py_CLEAR(made);
    Py_XDECREF(capsule);
    return made;
}
