"""Encodes typed messages as msgpack, and decodes and validates them, with `msgspec`.

Wire form of a message: a msgpack array `[wire id, field 1, field 2, ...]` in the order of the
class. Nested messages are nested arrays, tuples arrays. An older peer sends a shorter array, which
is accepted if the missing last fields have defaults. A newer peer may send more fields, which are
skipped. So new fields are only added at the end, with a default, and wire ids are never reused.

`decode` raises `Failure(BAD_MESSAGE)` and nothing else, whatever the bytes are. It checks types,
not ranges: any 64-bit integer is accepted. `encode` does not check the fields, since the type
checker does. Bulk data is not encoded; it is sent as the raw payload of a frame.
"""

import re
import typing
from functools import cache
from typing import Any

import msgspec

from dfs.errors import Code, Failure
from dfs.runtime.network import Buffer

_MALFORMED = (msgspec.DecodeError, RecursionError)  # errors of msgspec for malformed bytes
_WRONG_ID = re.compile(r"Invalid value (-?\d+)")  # its message for an unknown tag

_by_id: dict[int, type[Message]] = {}  # filled while modules are imported, constant afterwards


class _Registered(msgspec.StructMeta):
    """Registers every message class under its wire id, which must be unique."""

    def __init__(
        cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **config: Any
    ) -> None:
        super().__init__(name, bases, namespace)
        if bases == (msgspec.Struct,):
            return  # Message itself
        wire_id = cls.__struct_config__.tag
        if not isinstance(wire_id, int):
            raise TypeError(f"{name} has no wire id: class {name}(Message, tag=...)")
        if wire_id in _by_id:
            raise TypeError(f"wire id {wire_id} of {name} is taken by {_by_id[wire_id].__name__}")
        _by_id[wire_id] = typing.cast("type[Message]", cls)


# `gc=False`: frozen objects of numbers, text, tuples and the like cannot be part of a cycle.
@typing.dataclass_transform(frozen_default=True)
class Message(msgspec.Struct, metaclass=_Registered, array_like=True, frozen=True, gc=False):
    """Base class of everything sent between nodes or stored in the log.

    Declare a message as `class Ping(Message, tag=WIRE_ID)`.
    """


class UnknownMessageError(Failure):
    """This side does not know the wire id: the peer may be newer. Code BAD_MESSAGE."""


def encode(message: object) -> bytes:
    """Encode a message. Raises TypeError for any other object."""
    if not isinstance(message, Message):
        raise TypeError(f"{type(message).__name__} is no message")
    return msgspec.msgpack.encode(message)


def decode(data: Buffer) -> Any:
    """Decode a message of any class. Raises Failure(BAD_MESSAGE)."""
    try:
        return _decoder(len(_by_id)).decode(data)
    except _MALFORMED as error:
        raise _refusal(data, str(error)) from None


def decode_as[M: Message](cls: type[M], data: Buffer) -> M:
    """Decode a message that must be of that class. Raises Failure(BAD_MESSAGE)."""
    try:
        return msgspec.msgpack.decode(data, type=cls)
    except _MALFORMED:
        other = type(decode(data))  # raises if it is no message at all
    raise Failure(Code.BAD_MESSAGE, f"{other.__name__} where {cls.__name__} is expected")


@cache
def _decoder(classes: int) -> msgspec.msgpack.Decoder[Any]:
    """Return the decoder for that many classes. Modules imported late need a new one."""
    assert classes == len(_by_id)
    return msgspec.msgpack.Decoder(typing.Union[tuple(_by_id.values())])  # noqa: UP007


class _Start(msgspec.Struct, array_like=True):
    """The part that all messages have in common."""

    wire_id: int


def _refusal(data: Buffer, why: str) -> Failure:
    wrong = _WRONG_ID.match(why)
    if wrong and int(wrong[1]) not in _by_id:
        return UnknownMessageError(Code.BAD_MESSAGE, f"no message has the wire id {wrong[1]}")
    try:
        name = _by_id[msgspec.msgpack.decode(data, type=_Start).wire_id].__name__
    except _MALFORMED:
        name = "no message"
    return Failure(Code.BAD_MESSAGE, f"{name}: {why}")
