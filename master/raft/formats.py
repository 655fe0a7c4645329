"""The formats of Raft's data on disk and of its messages to other masters.

Tables (format version: see "format"; all integers big-endian, all else msgpack):

    journal   u64 index -> u64 term, then the entry: one byte of kind (0 commands, 1 no-op,
              2 change of membership) and its body: an encoded `master.state.commands.CommandBatch`,
              nothing, or [verb, id, address, nonce] with the verb "add", "remove" or "move".
              "move" gives a member a new address, from level 1 on (`dfs.rules.levels`). The
              entry ["level", CommandBatch] has kind 2, too; it raises the state's level
    members   u64 id -> [address, nonce, present]; replicated. A removed master's record stays,
              with present False, so that its id is never given out again
    raft      this master's own:
              "format"    b"DFSM" and a u16 version, which is 1 and the state's level
              "nonce"     16 random bytes, made when this disk was first used. A master is
                          identified by its id and its nonce: an id that comes back with another
                          nonce lost its disk
              "term"      [current term, id voted for in it or None]
              "commit"    u64, a lower bound of the commit index
              "applied"   u64, the index of the last log entry applied to the state tables
              "ahead"     u64, see `dfs.runtime.write_ahead_log`
              "founding"  [[id, address, nonce], ...]: the members the cluster began with
              "cluster"   the name of the cluster, UTF-8; absent in old states
              "lineage"   u64, absent for 0: identifies the group of masters. The first group of a
                          cluster has 0. A group that was refounded from a survivor or a dump
                          has the time of that (ns since 1970 UTC), and replaces all lower ones

Messages between masters are msgpack maps in the payload of a `RaftMessage` notice; `type` is the
kind of message, and `FIELDS` below has the required fields and their types.
"""

import struct
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, cast

import msgpack
import msgspec

from dfs.errors import Code, Failure
from dfs.runtime.network import Buffer

MAGIC = b"DFSM"
VERSION = 1

NONCE_BYTES = 16

COMMANDS, NO_OP, MEMBERSHIP = 0, 1, 2  # kinds of entries; pysyncobj uses the same numbers
ADD, REMOVE, MOVE = "add", "remove", "move"
# Such an entry has the kind MEMBERSHIP, so that each master can note the level when it stores it.
RAISE = "level"

LogEntry = tuple[bytes, int, int]  # kind and body, index, term, in pysyncobj's order
Message = dict[str, Any]

_U64 = struct.Struct(">Q")


@dataclass(frozen=True, slots=True)
class Member:
    """One master in the members table."""

    id: int
    address: str
    nonce: bytes
    present: bool = True


def pack_u64(value: int) -> bytes:
    return _U64.pack(value)


def unpack_u64(data: bytes) -> int:
    return int(_U64.unpack(data)[0])


def format_at(level: int) -> bytes:
    """The format that a master's file has when its state has that level."""
    return MAGIC + struct.pack(">H", VERSION + level)


def pack_entry(entry: LogEntry) -> tuple[bytes, bytes]:
    """Return key and value of an entry in the journal table."""
    command, index, term = entry
    return _U64.pack(index), _U64.pack(term) + command


def unpack_entry(key: bytes, value: bytes) -> LogEntry:
    return value[8:], unpack_u64(key), unpack_u64(value[:8])


def pack_member(member: Member) -> tuple[bytes, bytes]:
    value = msgpack.packb([member.address, member.nonce, member.present])
    return _U64.pack(member.id), bytes(value)


def unpack_member(key: bytes, value: bytes) -> Member:
    address, nonce, present = msgpack.unpackb(value)
    return Member(unpack_u64(key), address, nonce, present)


def pack_founding(members: list[Member]) -> bytes:
    return bytes(msgpack.packb([[m.id, m.address, m.nonce] for m in members]))


def unpack_founding(data: bytes) -> list[Member]:
    return [Member(*fields) for fields in msgpack.unpackb(data)]


def pack_vote(term: int, vote: int | None) -> bytes:
    return bytes(msgpack.packb([term, vote]))


def unpack_vote(data: bytes) -> tuple[int, int | None]:
    term, vote = msgpack.unpackb(data)
    return term, vote


def pack_change(verb: str, member: Member) -> bytes:
    """Encode an entry of kind MEMBERSHIP."""
    body = msgpack.packb([verb, member.id, member.address, member.nonce])
    return bytes([MEMBERSHIP]) + bytes(body)


def unpack_change(entry: bytes) -> tuple[str, Member] | None:
    """Return the change of membership in an entry, or None."""
    if entry[0] != MEMBERSHIP:
        return None
    verb, *fields = msgpack.unpackb(entry[1:])
    if verb == RAISE:
        return None
    id, address, nonce = fields
    return verb, Member(id, address, nonce, verb != REMOVE)


def pack_raise(batch: bytes) -> bytes:
    """Encode the entry with the CommandBatch that raises the level."""
    return bytes([MEMBERSHIP]) + bytes(msgpack.packb([RAISE, batch]))


def is_raise(entry: bytes) -> bool:
    return entry[0] == MEMBERSHIP and msgpack.unpackb(entry[1:])[0] == RAISE


def commands_of(entry: bytes) -> bytes | None:
    """Return the encoded CommandBatch of an entry, or None."""
    if entry[0] == COMMANDS:
        return entry[1:]
    return bytes(msgpack.unpackb(entry[1:])[1]) if is_raise(entry) else None


# -- messages

_LOG = {"term": int, "commit_index": int, "stamp": float}

FIELDS: Mapping[str, Mapping[str, type]] = {
    # The sender's identity. `nonce`: of its disk; `founding`: the founding members (b"" if it does
    # not know them); `lineage`: the group of masters to which its disk belongs; `cluster`: the name
    # of the cluster; `version` and `level`: its release and the highest level that
    # it knows; `address`: its address according to its configuration; `wall_ns`: its clock (ns
    # since 1970 UTC); `started_ns`: its clock when its process began (`duplicate_members`)
    "hello": {
        "nonce": bytes,
        "founding": bytes,
        "lineage": int,
        "cluster": str,
        "version": str,
        "level": int,
        "address": str,
        "wall_ns": int,
        "started_ns": int,
    },
    # Sent regularly, so that a link is never silent. `unreached`: masters that have a link with the
    # sender but that it cannot connect to at their registered addresses; `moved`: [id, address] of
    # those among them to which it can connect at the address that they report;
    # `wall_ns`: as above; `health`: an encoded `MasterReport`, or nothing
    "alive": {"unreached": list, "moved": list, "wall_ns": int, "health": bytes},
    # `entries` follow prevLogIdx; `stamp` is the sender's boottime, which the answer returns
    # (lease)
    "append_entries": {**_LOG, "prevLogIdx": int, "prevLogTerm": int, "entries": list},
    # The follower has to fetch a snapshot, since the leader's log begins after the entries that it
    # lacks; `first` is the leader's oldest entry
    "snapshot": {**_LOG, "first": int},
    "next_node_idx": {
        "term": int,
        "stamp": float,
        "next_node_idx": int,
        "reset": bool,
        "success": bool,
    },
    # `force`: the leader asked for this election, so stickiness does not apply
    "request_vote": {"term": int, "last_log_index": int, "last_log_term": int, "force": bool},
    "response_vote": {"term": int},
    "prevote": {"term": int, "last_log_index": int, "last_log_term": int},
    "prevote_ok": {"term": int},
    "stale": {"term": int},  # the receiver's term is over
    "timeout_now": {"term": int},  # the receiver is to lead: it starts an election at once
    "removed": {},  # the receiver is no member any more
    "refused": {"reason": str},  # the sender does not accept the receiver
}


def encode_message(message: Message) -> bytes:
    return msgspec.msgpack.encode(message)


def decode_message(data: Buffer) -> Message:
    """Decode a message. Raises Failure BAD_MESSAGE when it does not match `FIELDS`."""
    try:
        message: Any = msgspec.msgpack.decode(data)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise Failure(Code.BAD_MESSAGE, f"a Raft message is not msgpack: {error}") from None
    kind = message.get("type") if isinstance(message, dict) else None
    fields = FIELDS.get(kind) if isinstance(kind, str) else None
    if fields is None:
        raise Failure(Code.BAD_MESSAGE, f"no Raft message is of type {kind!r}")
    for name, cls in fields.items():
        if type(message.get(name)) is not cls:
            raise Failure(Code.BAD_MESSAGE, f"Raft message {kind}: {name} must be {cls.__name__}")
    if kind == "alive" and any(type(id) is not int for id in message["unreached"]):
        raise Failure(Code.BAD_MESSAGE, "Raft message alive: unreached must have masters' ids")
    if kind == "alive" and any(not _is_place(place) for place in message["moved"]):
        raise Failure(Code.BAD_MESSAGE, "Raft message alive: moved must have ids and addresses")
    if kind == "append_entries":
        message["entries"] = _checked_entries(message["entries"], message["prevLogIdx"])
    return cast(Message, message)


def _is_place(item: object) -> bool:
    return isinstance(item, list) and [type(part) for part in item] == [int, str]


def _checked_entries(raw: list[Any], previous: int) -> list[LogEntry]:
    """Check the entries, which must follow the index `previous` without a gap, and return them."""
    entries = []
    for item in raw:
        previous += 1
        shape = list(map(type, item)) if isinstance(item, list) else None
        if shape != [bytes, int, int] or not item[0] or item[1] != previous:
            raise Failure(Code.BAD_MESSAGE, f"entry {previous} of append_entries is malformed")
        entries.append((item[0], item[1], item[2]))
    return entries
