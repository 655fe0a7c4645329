"""Packs and parses frames, the wire format of RPC messages.

    offset  size  field
         0     4  magic, b"dfsR"
         4     1  protocol version, VERSION
         5     1  kind, see `Kind`
         6     2  reserved, 0
         8     8  request id, chosen by the caller; 0 if not needed
        16     4  header length in bytes
        20     4  payload length in bytes
        24        header: one message in the form of `dfs.net.rpc.codec`
        ..        payload: raw bytes

All integers are big-endian. Magic and version keep their place in every future version, so that two
versions can recognize each other. This module does no I/O and allocates no buffers. `parse` checks
both lengths against the limits before the caller allocates any.
"""

import enum
import struct
from dataclasses import dataclass
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.runtime.network import Buffer

MAGIC = b"dfsR"
VERSION = 1

_PREFIX = struct.Struct(">4sBBHQII")
PREFIX_BYTES = _PREFIX.size


class Kind(enum.IntEnum):
    """The kinds of frames. These are wire values: never change one, only add new ones."""

    HELLO = 1  # handshake: see `dfs.net.rpc.auth`
    CHALLENGE = 2
    PROOF = 3
    REJECT = 4
    REQUEST = 5  # answered by REPLY or ERROR with the same request id
    REPLY = 6
    ERROR = 7  # header: `dfs.net.rpc.problem.Problem`
    CANCEL = 8  # the caller no longer waits for the answer
    NOTICE = 9  # a request without an answer
    PING = 10  # answered by PONG; checks whether the peer is there
    PONG = 11  # also sent unasked, with the id of a request on which the sender is working


_KINDS = {int(kind): kind for kind in Kind}


@dataclass(frozen=True, slots=True)
class FrameLimits:
    """The largest lengths that this side accepts."""

    header_bytes: int
    payload_bytes: int


class Prefix(NamedTuple):
    """The fixed part of a frame, decoded."""

    kind: Kind
    request_id: int
    header_bytes: int
    payload_bytes: int


def pack(kind: Kind, request_id: int, header_bytes: int, payload_bytes: int) -> bytes:
    """Encode the fixed part of a frame."""
    return _PREFIX.pack(MAGIC, VERSION, kind, 0, request_id, header_bytes, payload_bytes)


def parse(buffer: Buffer, offset: int, limits: FrameLimits) -> Prefix:
    """Decode the fixed part of a frame at `offset`. PREFIX_BYTES must be available.

    Raises Failure: UNAUTHENTICATED for another protocol version, BAD_MESSAGE for anything else that
    is no frame within the limits.
    """
    magic, version, kind, reserved, request_id, header_bytes, payload_bytes = _PREFIX.unpack_from(
        buffer, offset
    )
    known = _KINDS.get(kind)
    if (
        magic != MAGIC
        or version != VERSION
        or known is None
        or reserved
        or header_bytes > limits.header_bytes
        or payload_bytes > limits.payload_bytes
    ):
        raise _why_not(magic, version, kind, reserved, header_bytes, payload_bytes, limits)
    return Prefix(known, request_id, header_bytes, payload_bytes)


def _why_not(
    magic: bytes,
    version: int,
    kind: int,
    reserved: int,
    header_bytes: int,
    payload_bytes: int,
    limits: FrameLimits,
) -> Failure:
    if magic != MAGIC:
        return Failure(Code.BAD_MESSAGE, f"not a frame: it begins with {magic!r}")
    if version != VERSION:
        text = f"the peer speaks protocol version {version}, this side {VERSION}"
        return Failure(Code.UNAUTHENTICATED, text)
    if kind not in _KINDS or reserved:
        return Failure(Code.BAD_MESSAGE, f"a frame of unknown kind {kind}.{reserved}")
    if header_bytes > limits.header_bytes:
        text = f"a frame with a header of {header_bytes} bytes, {limits.header_bytes} are allowed"
        return Failure(Code.BAD_MESSAGE, text)
    text = f"a frame with a payload of {payload_bytes} bytes, {limits.payload_bytes} are allowed"
    return Failure(Code.BAD_MESSAGE, text)
