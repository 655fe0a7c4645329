"""Has the protobuf library encode and decode the dataclasses of `messages`. Pure.

A field is `Annotated[TYPE, NUMBER]`. TYPE is int, bool, str, `dict[str, str]`, an optional message,
or a tuple of strings or messages. The schema is built from these, so no code is generated.
"""

import json
from dataclasses import asdict, is_dataclass
from typing import Any, get_args, get_origin, get_type_hints

import msgspec
from google.protobuf import descriptor_pb2, json_format, message_factory
from google.protobuf.message import DecodeError

from fuse.csi import messages

_SCALARS = {int: "TYPE_INT64", bool: "TYPE_BOOL", str: "TYPE_STRING"}


def _describe(kind: Any, schema: Any) -> None:
    described = schema.message_type.add(name=kind.__name__)
    for name, hint in get_type_hints(kind, include_extras=True).items():
        whole, number = get_args(hint)
        container, item = get_origin(whole), (*get_args(whole), whole)[0]
        label = "LABEL_REPEATED" if container in (dict, tuple) else "LABEL_OPTIONAL"
        field = described.field.add(name=name, number=number, label=label)
        if container is dict:
            field.type_name = f"{name.title().replace('_', '')}Entry"
            entry = described.nested_type.add(name=field.type_name, options={"map_entry": True})
            entry.field.add(name="key", number=1, type=_SCALARS[str])
            entry.field.add(name="value", number=2, type=_SCALARS[str])
        elif item in _SCALARS:
            field.MergeFrom(descriptor_pb2.FieldDescriptorProto(type=_SCALARS[item]))
        else:
            field.type_name = item.__name__


def _message_classes() -> dict[str, Any]:
    schema = descriptor_pb2.FileDescriptorProto(name="dfs_csi.proto", syntax="proto3")
    for kind in filter(is_dataclass, vars(messages).values()):
        _describe(kind, schema)
    return dict(message_factory.GetMessages([schema]))


_CLASSES = _message_classes()


def encode(message: Any) -> bytes:
    text = json.dumps(asdict(message), ensure_ascii=False).encode(errors="replace")
    return bytes(json_format.Parse(text, _CLASSES[type(message).__name__]()).SerializeToString())


def decode[M](kind: type[M], data: bytes) -> M:
    """Raises ValueError."""
    try:
        message = _CLASSES[kind.__name__].FromString(data)
    except DecodeError as error:
        raise ValueError(str(error)) from None
    fields = json_format.MessageToDict(message, preserving_proto_field_name=True)
    return msgspec.convert(fields, kind, strict=False)  # there, 64-bit numbers are strings
