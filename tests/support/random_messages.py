"""Draws messages of a volume's credential from the classification of their fields.

Inodes, handles and sessions come from pools. Other values are small, or at one of their bounds.
"""

import random
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any, get_args

import msgspec
from msgspec import inspect
from msgspec.structs import replace

from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Operation
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import checksum
from dfs.rules.levels import OURS
from master.access.fields import FIELDS

OPERATIONS = [kind for kind in get_args(Operation) if kind in FIELDS]
BYTES = (
    b"",
    b"a",
    b"b",
    b"secret",
    b"lost",
    b"..",
    b"user.a",
    b"a/\0",
    b"n" * 255,
    bitmaps.encode(1),
)
NUMBERS = (0, 0, 0, 0, 1, 1, 1, 2, 3, 0o777, 70_000, CHUNK_BYTES, 2 * CHUNK_BYTES)
_BY_NAME = {kind.__name__: kind for kind in FIELDS}
_fields = cache(msgspec.structs.fields)


@cache
def _kinds(message: type) -> dict[str, inspect.Type]:
    return {name: inspect.type_info(kind) for name, kind in FIELDS[message].items()}


class RandomMessages:
    """`pools` has the numbers for "inode", "handle" and "session"."""

    def __init__(self, chance: random.Random, pools: Mapping[str, Sequence[int]]) -> None:
        self._chance, self.pools = chance, pools

    def draw(self, message: type, **given: Any) -> Any:
        chance = self._chance
        usual = {"caller": ROOT, "release": OURS, "kind": 0, "phase": chance.randrange(2)} | given
        values = {}
        for field in _fields(message):
            if field.name in usual:
                values[field.name] = usual[field.name]
            elif field.required or chance.random() < 0.5:
                values[field.name] = self._value(_kinds(message)[field.name])
        drawn = message(**values)
        return replace(drawn, checksum=checksum(drawn.data)) if "checksum" in values else drawn

    def _value(self, kind: inspect.Type) -> Any:
        chance = self._chance
        match kind:
            case inspect.Metadata():
                pool = self.pools.get((kind.extra_json_schema or {}).get("title"))
                return chance.choice(pool) if pool else self._value(kind.type)
            case inspect.UnionType():
                return self._value(chance.choice(kind.types))
            case inspect.StructType():
                return self.draw(_BY_NAME[kind.cls.__name__])
            case inspect.VarTupleType():
                length = min(chance.randrange(4), kind.max_length)
                return tuple(self._value(kind.item_type) for _ in range(length))
            case inspect.TupleType():
                return tuple(map(self._value, kind.item_types))
            case inspect.RawType():  # `clean_tails`, a version for each inode
                return {chance.choice(self.pools["inode"]): chance.choice(NUMBERS)}
            case inspect.IntType():
                most = 2**64 - 1 if kind.le is None else kind.le
                usual = min(chance.choice(NUMBERS), most)
                return chance.choice((most, kind.ge or 0)) if chance.random() < 0.2 else usual
        plain = {
            inspect.BoolType: (False, True),
            inspect.BytesType: BYTES,
            inspect.StrType: ("",),
            inspect.NoneType: (None,),
        }
        return chance.choice(plain[type(kind)])
