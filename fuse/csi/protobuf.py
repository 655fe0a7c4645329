"""The wire format of Protocol Buffers for dataclasses, as far as CSI uses it. Pure.

A field is `Annotated[TYPE, NUMBER]`. TYPE is int, bool, str, `dict[str, str]`, an optional message,
or a tuple of strings or messages. Unknown fields are skipped.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, TypeVar, get_args, get_origin, get_type_hints

M = TypeVar("M")
_VARINT, _BYTES = 0, 2
_FIXED_BYTES = {1: 8, 5: 4}


@dataclass(frozen=True)
class _Pair:
    key: Annotated[str, 1] = ""
    value: Annotated[str, 2] = ""


@cache
def _fields(kind: Any) -> dict[int, tuple[str, Any, Any]]:
    """Return name, container and type of each field."""
    found = {}
    for name, hint in get_type_hints(kind, include_extras=True).items():
        whole, number = get_args(hint)
        item = _Pair if get_origin(whole) is dict else (*get_args(whole), whole)[0]
        found[number] = name, get_origin(whole), item
    return found


def _varint(number: int) -> bytes:
    number, found = number % 2**64, bytearray()
    while number > 0x7F:
        found.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*found, number))


def encode(message: object) -> bytes:
    parts = list[bytes]()
    for number, (name, container, _) in _fields(type(message)).items():  # type: ignore[arg-type]
        value = getattr(message, name)
        if container is dict:
            value = [_Pair(*pair) for pair in value.items()]
        for one in value if container in (dict, tuple) else filter(None, (value,)):
            if isinstance(one, int):
                parts += _varint(number << 3 | _VARINT), _varint(one)
            else:
                data = one.encode(errors="replace") if isinstance(one, str) else encode(one)
                parts += _varint(number << 3 | _BYTES), _varint(len(data)), data
    return b"".join(parts)


def _values(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    at = 0

    def varint() -> int:
        nonlocal at
        found = 0
        for place, byte in enumerate(data[at : at + 10]):
            found |= (byte & 0x7F) << 7 * place
            if byte < 0x80:
                at += place + 1
                return found
        raise ValueError("a number has no end")

    while at < len(data):
        number, form = divmod(varint(), 8)
        if form == _VARINT:
            yield number, (varint() + 2**63) % 2**64 - 2**63
            continue
        length = varint() if form == _BYTES else _FIXED_BYTES.get(form, len(data) + 1)
        if (at := at + length) > len(data):
            raise ValueError(f"field {number} has no end")
        yield number, data[at - length : at]


def decode(kind: type[M], data: bytes) -> M:
    """Raises ValueError."""
    fields, found = _fields(kind), dict[str, Any]()  # type: ignore[arg-type]
    for number, raw in _values(data):
        if number not in fields:
            continue
        name, container, item = fields[number]
        if isinstance(raw, int) != (item in (int, bool)):
            raise ValueError(f"{name} has another type")
        if isinstance(raw, int):
            value = item(raw)
        else:
            value = raw.decode() if item is str else decode(item, raw)
        if container is dict:
            found.setdefault(name, {})[value.key] = value.value
        else:
            found[name] = (*found.get(name, ()), value) if container is tuple else value
    return kind(**found)
