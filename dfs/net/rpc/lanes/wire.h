/* Frames (`dfs/net/rpc/frame.py`) and the part of msgpack that messages about reads need. Pure.
 *
 * Readers and writers never leave their buffer. After a failure they only return zeros and empty
 * values, so a caller checks `has_failed` once, at the end.
 */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

typedef struct {
    const uint8_t *data;
    size_t length;
} Bytes;

typedef enum { FRAME_REQUEST = 5, FRAME_REPLY, FRAME_ERROR, FRAME_CANCEL, FRAME_PONG = 11 } FrameKind;

typedef struct {
    FrameKind kind;
    uint64_t id;
    Bytes header, payload;
} Frame;

/* The wire ids of `dfs.messages`. */
enum { READ_CHUNK = 113, READ_CHUNKS = 1140, RANGE_DATA = 1141, CHUNK_RANGES = 1142 };

/* The first bytes of msgpack's values. Each is followed by the same type with twice the width. */
enum {
    MSGPACK_SHORT_ARRAY = 0x90,
    MSGPACK_NIL = 0xc0,
    MSGPACK_FALSE = 0xc2,
    MSGPACK_TRUE = 0xc3,
    MSGPACK_BYTES_8 = 0xc4,
    MSGPACK_NUMBER_8 = 0xcc,
    MSGPACK_ARRAY_16 = 0xdc,
};

/* -- reading */

typedef struct {
    Bytes rest;
    bool has_failed;
} Reader;

static inline Reader reader_of(Bytes bytes) { return (Reader){bytes, false}; }

/* Fails the reader unless the condition holds. Returns whether all is well so far. */
static inline bool require(Reader *reader, bool condition)
{
    reader->has_failed |= !condition;
    return !reader->has_failed;
}

static inline Bytes read_raw(Reader *reader, uint64_t length)
{
    Bytes taken = {reader->rest.data, require(reader, length <= reader->rest.length) ? length : 0};
    reader->rest.data += taken.length;
    reader->rest.length -= taken.length;
    return taken;
}

static inline uint64_t read_big_endian(Reader *reader, size_t width)
{
    Bytes bytes = read_raw(reader, width);
    uint64_t value = 0;
    for (size_t at = 0; at < bytes.length; at++)
        value = value << 8 | bytes.data[at];
    return value;
}

/* A negative number is a failure. */
static inline uint64_t read_number(Reader *reader)
{
    uint64_t first = read_big_endian(reader, 1);
    if (first <= INT8_MAX)
        return first;
    uint64_t doublings = first - MSGPACK_NUMBER_8;
    return require(reader, doublings <= 3) ? read_big_endian(reader, 1 << doublings) : 0;
}

static inline Bytes read_bytes(Reader *reader)
{
    uint64_t doublings = read_big_endian(reader, 1) - MSGPACK_BYTES_8;
    return read_raw(reader, require(reader, doublings <= 2) ? read_big_endian(reader, 1 << doublings) : 0);
}

/* Returns the number of elements, below 65,536. */
static inline size_t read_array(Reader *reader)
{
    uint64_t first = read_big_endian(reader, 1);
    if ((first & 0xf0) == MSGPACK_SHORT_ARRAY)
        return first & 0x0f;
    return require(reader, first == MSGPACK_ARRAY_16) ? read_big_endian(reader, 2) : 0;
}

static inline bool read_bool(Reader *reader)
{
    uint64_t first = read_big_endian(reader, 1);
    return require(reader, first == MSGPACK_FALSE || first == MSGPACK_TRUE) && first == MSGPACK_TRUE;
}

/* Returns whether the next value was nil. Any other stays. */
static inline bool skip_nil(Reader *reader)
{
    return reader->rest.length && *reader->rest.data == MSGPACK_NIL && read_raw(reader, 1).length;
}

/* Begins a message that must have at least so many fields. Returns how many it has. */
static inline size_t read_message(Reader *reader, uint64_t wire_id, size_t least_fields)
{
    size_t elements = read_array(reader);
    return require(reader, elements > least_fields && read_number(reader) == wire_id) ? elements - 1 : 0;
}

/* -- writing; each type has one width, which msgpack allows */

typedef struct {
    uint8_t *data;
    size_t capacity, length;
    bool has_failed;
} Writer;

#define WRITER_OF(array) ((Writer){.data = (array), .capacity = sizeof(array)})

static inline Bytes written(const Writer *writer) { return (Bytes){writer->data, writer->length}; }

static inline void write_raw(Writer *writer, Bytes bytes)
{
    writer->has_failed |= bytes.length > writer->capacity - writer->length;
    if (writer->has_failed || !bytes.length)
        return;
    memcpy(writer->data + writer->length, bytes.data, bytes.length);
    writer->length += bytes.length;
}

static inline void write_big_endian(Writer *writer, uint64_t value, size_t width)
{
    uint8_t bytes[sizeof value];
    for (size_t at = width; at--; value >>= 8)
        bytes[at] = value;
    writer->has_failed |= value != 0;
    write_raw(writer, (Bytes){bytes, width});
}

static inline void write_number(Writer *writer, uint64_t value)
{
    write_big_endian(writer, MSGPACK_NUMBER_8 + 3, 1);
    write_big_endian(writer, value, 8);
}

static inline void write_bytes(Writer *writer, Bytes bytes)
{
    write_big_endian(writer, MSGPACK_BYTES_8 + 1, 1);
    write_big_endian(writer, bytes.length, 2);
    write_raw(writer, bytes);
}

static inline void write_array(Writer *writer, size_t elements)
{
    write_big_endian(writer, MSGPACK_ARRAY_16, 1);
    write_big_endian(writer, elements, 2);
}

static inline void write_message(Writer *writer, uint64_t wire_id, size_t fields)
{
    write_array(writer, 1 + fields);
    write_number(writer, wire_id);
}
