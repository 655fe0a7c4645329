"""Messages to bytes and back, and what decoding does with bytes that are none."""

import enum
import importlib
import math
import pkgutil
import random
import types
import typing
from functools import cache
from typing import Any

import msgpack
import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

import dfs.messages
from dfs.errors import Code, Failure
from dfs.messages.common import Attributes, Credentials, Done
from dfs.messages.metadata import Borrowed, ChunkLocation, Numbered, OpenSession, Submit
from dfs.messages.operations import Create, SetAttributes
from dfs.messages.rows import Changing
from dfs.net.rpc import codec
from dfs.net.rpc.codec import Message

for _module in pkgutil.iter_modules(dfs.messages.__path__):
    importlib.import_module(f"dfs.messages.{_module.name}")
for _name in ("master.state.commands", "dfs.net.rpc"):
    importlib.import_module(_name)

CLASSES = Message.__subclasses__()
fields_of = cache(msgspec.structs.fields)


def wire_id_of(cls: type[Message]) -> int:
    wire_id = cls.__struct_config__.tag
    assert isinstance(wire_id, int)
    return wire_id


@cache
def values(hint: Any) -> st.SearchStrategy[Any]:
    """Everything that a field with this annotation may hold."""
    simple: dict[Any, st.SearchStrategy[Any]] = {
        int: st.integers(-(2**63), 2**64 - 1),
        bool: st.booleans(),
        float: st.floats(allow_nan=False),
        str: st.text(),
        bytes: st.binary(),
        type(None): st.none(),
    }
    if hint in simple:
        return simple[hint]
    args = typing.get_args(hint)
    if typing.get_origin(hint) is dict:
        return st.dictionaries(*map(values, args), max_size=3)
    if typing.get_origin(hint) is tuple:
        if args[-1] is not Ellipsis:
            return st.tuples(*(values(arg) for arg in args))
        return st.lists(values(args[0]), max_size=3).map(tuple)
    if typing.get_origin(hint) in (typing.Union, types.UnionType):
        return st.one_of([values(a) for a in args])
    if issubclass(hint, enum.Enum):
        return st.sampled_from(hint)
    return messages(hint)


@cache
def messages(cls: type[Message]) -> st.SearchStrategy[Any]:
    if cls is Borrowed:  # a base has no bases
        fields = [f for f in fields_of(ChunkLocation) if f.name != "bases"]
        base = st.builds(ChunkLocation, **{f.name: values(f.type) for f in fields})
        return st.builds(Borrowed, st.binary(), base)
    return st.builds(cls, **{f.name: values(f.type) for f in fields_of(cls)})


ANY_MESSAGE = st.sampled_from(CLASSES).flatmap(messages)


EXTREMES: dict[Any, tuple[object, ...]] = {
    int: (0, 2**64 - 1, -(2**63), 300),
    bool: (False, True),
    float: (0.0, -math.inf, 5e-324),
    str: ("", "\0\xe4\U0010ffff" * 20),
    bytes: (b"", bytes(range(256))),
    type(None): (None,),
}


def sample(hint: Any, choose: random.Random) -> Any:
    """One of `values(hint)`, made of extremes. Hypothesis is too slow for hundreds of classes."""
    if hint in EXTREMES:
        return choose.choice(EXTREMES[hint])
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin is dict:
        return dict(sample(tuple[tuple[args], ...], choose))
    if origin is tuple:
        kinds = [args[0]] * choose.randrange(3) if args[-1] is Ellipsis else args
        return tuple(sample(kind, choose) for kind in kinds)
    if origin in (typing.Union, types.UnionType):
        return sample(choose.choice(args), choose)
    if issubclass(hint, enum.Enum):
        return choose.choice(list(hint))
    if hint is Borrowed:  # a base has no bases
        fields = {
            f.name: sample(f.type, choose) for f in fields_of(ChunkLocation) if f.name != "bases"
        }
        return Borrowed(sample(bytes, choose), ChunkLocation(**fields))
    return hint(**{f.name: sample(f.type, choose) for f in fields_of(hint)})


def check_round_trip(value: Message) -> None:
    cls, encoded = type(value), codec.encode(value)
    assert msgpack.unpackb(encoded, strict_map_key=False)[0] == wire_id_of(cls)
    decoded = codec.decode(encoded)
    assert decoded == codec.decode_as(cls, encoded) == value
    assert type(decoded) is cls


@pytest.mark.seeds(0)
def test_every_message_survives_the_wire(seed: int) -> None:
    choose = random.Random(seed)
    for cls in CLASSES:
        for _ in range(10):
            check_round_trip(sample(cls, choose))


@given(ANY_MESSAGE)
def test_any_values_survive_the_wire(value: Message) -> None:
    check_round_trip(value)


def fits(value: object, hint: Any) -> bool:
    """Whether a field may hold the value, without any goodwill: True is no 1, and 1.0 neither."""
    args = typing.get_args(hint)
    if typing.get_origin(hint) is dict:
        return type(value) is dict and all(fits(pair, tuple[args]) for pair in value.items())
    if typing.get_origin(hint) is tuple:
        if type(value) is not tuple:
            return False
        kinds = [args[0]] * len(value) if args[-1] is Ellipsis else args
        return len(value) == len(kinds) and all(map(fits, value, kinds))
    if typing.get_origin(hint) in (typing.Union, types.UnionType):
        return any(fits(value, a) for a in args)
    if isinstance(value, Message):
        fields = msgspec.structs.fields(value)
        return type(value) is hint and all(fits(getattr(value, f.name), f.type) for f in fields)
    return type(value) is hint


def decodes_or_refuses(data: bytes) -> None:
    """Fails on any exception but a Failure, and on a field that holds what it may not."""
    try:
        decoded = codec.decode(data)
    except Failure as failure:
        decoded = failure
    if isinstance(decoded, Failure):
        assert decoded.code is Code.BAD_MESSAGE
    else:
        assert type(decoded) in CLASSES
        assert fits(decoded, type(decoded))


@given(st.binary(max_size=300))
@example(b"\x81\x90\x01")  # a map with an array as key
@example(b"\x91" * 3000)  # nested deeper than any stack
@example(b"\xdd\xff\xff\xff\xff")  # an array of 4 G elements
@example(b"\xdb\xff\xff\xff\xffx")  # a string of 4 GiB
@example(b"\xc7\x0c\xff" + b"\xff" * 12)  # a timestamp beyond time
@example(b"\x92\x03" + b"\x91" * 100_000)  # a Done with a surplus field of the same depth
@example(b"\x92\x03\xdd\xff\xff\xff\xff")  # or of that length
@example(b"\xdd\xff\xff\xff\xff\x03")
def test_arbitrary_bytes_are_decoded_or_refused(data: bytes) -> None:
    decodes_or_refuses(data)


def junk() -> st.SearchStrategy[Any]:
    leaves: st.SearchStrategy[Any] = st.one_of(
        st.none(),
        st.booleans(),
        st.integers(-(2**63), 2**64 - 1),
        st.floats(),
        st.text(max_size=5),
        st.binary(max_size=5),
    )
    return st.recursive(leaves, lambda x: st.lists(x, max_size=4), max_leaves=12)


@given(st.sampled_from(CLASSES), st.lists(junk(), max_size=15))
def test_any_values_in_any_field_are_decoded_or_refused(cls: type, fields: list[Any]) -> None:
    decodes_or_refuses(msgpack.packb([wire_id_of(cls), *fields]))


@given(ANY_MESSAGE, st.data())
def test_mutated_messages_are_decoded_or_refused(value: object, data: st.DataObject) -> None:
    encoded = bytearray(codec.encode(value))
    for _ in range(data.draw(st.integers(1, 4))):
        at = data.draw(st.integers(0, len(encoded) - 1))
        encoded[at] = data.draw(st.integers(0, 255))
    decodes_or_refuses(bytes(encoded))


@given(ANY_MESSAGE, st.data())
def test_truncated_messages_are_refused(value: object, data: st.DataObject) -> None:
    encoded = codec.encode(value)
    with pytest.raises(Failure) as caught:
        codec.decode(encoded[: data.draw(st.integers(0, len(encoded) - 1))])
    assert caught.value.code is Code.BAD_MESSAGE


def test_last_fields_with_defaults_may_be_missing() -> None:
    assert codec.decode(msgpack.packb([1, 5, 6])) == Credentials(5, 6)


def test_surplus_fields_of_a_newer_peer_are_ignored() -> None:
    assert codec.decode(msgpack.packb([3, "new", [1]])) == Done()


def test_a_required_field_must_be_there() -> None:
    with pytest.raises(Failure, match=r"Credentials: .* at least length 3, got 2"):
        codec.decode(msgpack.packb([1, 5]))


@pytest.mark.parametrize("wrong", [True, 5.0, "5", b"5", None, [5]])
def test_a_value_of_another_type_is_refused(wrong: object) -> None:
    with pytest.raises(Failure, match=r"Changing: Expected `int`.*\$\[1\]"):
        codec.decode(msgpack.packb([wire_id_of(Changing), wrong, [b"name"]]))


def test_none_fits_only_where_it_may_stand() -> None:
    changes = SetAttributes(1, Credentials(0, 0), mode=None, uid=3)
    assert codec.decode(codec.encode(changes)) == changes
    with pytest.raises(Failure, match=r"Changing: Expected `bytes`.*\$\[2\]\[0\]"):
        codec.decode(msgpack.packb([wire_id_of(Changing), 1, [None]]))


def test_a_message_stands_only_where_its_class_is_due() -> None:
    create = Create(1, b"x", 0o644, True, Credentials(0, 0))
    submit = Submit(1, 1, (Numbered(1, create),))
    assert codec.decode(codec.encode(submit)) == submit
    inner = [wire_id_of(Numbered), 1, [wire_id_of(Done)]]
    with pytest.raises(Failure, match=f"Submit: Invalid value {wire_id_of(Done)}") as caught:
        codec.decode(msgpack.packb([wire_id_of(Submit), 1, 1, [inner]]))
    assert not isinstance(caught.value, codec.UnknownMessageError)


def test_another_class_than_the_expected_one_is_refused() -> None:
    with pytest.raises(Failure, match="Done where Credentials is expected") as caught:
        codec.decode_as(Credentials, codec.encode(Done()))
    assert caught.value.code is Code.BAD_MESSAGE


@pytest.mark.parametrize(
    "unknown",
    [
        [9999, 1],
        [-1],
        [2**64 - 1],
        [wire_id_of(Submit), 1, 1, [[wire_id_of(Numbered), 1, [9999, 1]]]],
    ],
    ids=["a message", "a negative one", "a large one", "an operation"],
)
def test_an_unknown_wire_id_is_told_from_garbage(unknown: list[Any]) -> None:
    with pytest.raises(codec.UnknownMessageError):
        codec.decode(msgpack.packb(unknown))
    with pytest.raises(codec.UnknownMessageError):
        codec.decode_as(Submit, msgpack.packb(unknown))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"\x03",
        b"\x90",
        b"\x91\xc3",
        b"\x91\xcb" + bytes(8),
        b"\x91\x03\x03",
        b"\x81\x00\x03",
        b"\x92" + bytes([60]) + b"\xa1\xff",
        b"\x92" + bytes([60]) + b"\xd4\x00\x00",
    ],
    ids=[
        "nothing",
        "no msgpack",
        "a number",
        "an empty array",
        "True for a wire id",
        "a float for a wire id",
        "bytes after the message",
        "a map",
        "text that is no UTF-8",
        "an extension type",
    ],
)
def test_garbage_is_refused(data: bytes) -> None:
    for decode in (codec.decode, lambda data: codec.decode_as(OpenSession, data)):
        with pytest.raises(Failure) as caught:
            decode(data)
        assert caught.value.code is Code.BAD_MESSAGE
        assert not isinstance(caught.value, codec.UnknownMessageError)


@pytest.mark.parametrize("value", [None, [3], Done, Numbered.__struct_config__])
def test_only_messages_are_encoded(value: object) -> None:
    with pytest.raises(TypeError, match="is no message"):
        codec.encode(value)


def test_wire_ids_are_not_given_twice() -> None:
    with pytest.raises(TypeError, match="wire id 2 of Usurper is taken by Attributes"):

        class Usurper(Message, tag=wire_id_of(Attributes)):
            pass


def test_every_message_has_a_wire_id() -> None:
    with pytest.raises(TypeError, match="Nameless has no wire id"):

        class Nameless(Message):
            pass


def test_a_class_that_comes_late_is_decoded() -> None:
    with pytest.raises(codec.UnknownMessageError):
        codec.decode(msgpack.packb([9998]))

    class Latecomer(Message, tag=9998):
        pass

    assert codec.decode(msgpack.packb([9998])) == Latecomer()
